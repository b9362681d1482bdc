"""Runs the code of examples/README.md. test_php.py runs the part for PHP-FPM."""

import re

import pytest
from group import Group
from scene import Holder, blocks, count_calls, holders, php, ruby
from servers import ROOT
from site_under_test import Site

PAGE = "examples/README.md"


def application(site: Site) -> str:
    """Returns the part of a Laravel application that the page leaves out."""
    return f"""
        chdir('{ROOT}/examples/php');
        $app = new Illuminate\\Container\\Container();
        $cache = ['default' => 'redis', 'prefix' => 'cache', 'stores' => ['redis' => ['driver' => 'redis-lock']]];
        $app['config'] = new Illuminate\\Config\\Repository(['cache' => $cache]);
        $server = ['host' => '127.0.0.1', 'port' => {site.server.port}];
        $app['redis'] = new Illuminate\\Redis\\RedisManager($app, 'phpredis', [
            'options' => ['prefix' => 'app:'], 'default' => $server + ['database' => 1], 'cache' => $server,
        ]);
        $app['cache'] = new Illuminate\\Cache\\CacheManager($app);
        Illuminate\\Support\\Facades\\Facade::setFacadeApplication($app);"""


def test_php_symfony_and_laravel(site: Site, suite: str) -> None:
    first, _, symfony, registration, laravel = blocks(PAGE, "PHP", "php")
    first = first.replace("'localhost', 6379", f"'127.0.0.1', {site.server.port}")
    own_lock = """
        $own = new Illuminate\\Cache\\RedisStore($app['redis'], 'cache');
        Cache::lock('new', 600)->get();
        $own->lock('old', 600)->get();
        echo json_encode($own->lock('new', 600)->get());
        try { Cache::lock('old', 600)->get(); } catch (RedisLock\\LockError $error) { echo ' throws'; }
        Cache::put('page', 7);
        echo ' ', Cache::get('page');"""
    assert php(suite, application(site) + first + symfony + registration + laravel + own_lock) == "false throws 7"
    assert site.server.call("MGET", "seat:{42}:guest", "invoice:{7}:state") == ["alice", "paid"]
    site.server.call("SELECT", 1)
    assert site.server.call("GET", "app:order:{7}:state") == "paid"
    assert count_calls(site.server, "lock.commit") == 3
    assert count_calls(site.server, "lock.guard") == 1, "only the read"


def test_the_advice_for_laravel_fits_the_setup_of_failover(site: Site, suite: str) -> None:
    limit_ms = re.findall(r"redislock.max-ttl-ms (\d+)", (ROOT / "docs/FAILOVER.md").read_text())[0]
    Group(site).old.call("CONFIG", "SET", "redislock.max-ttl-ms", limit_ms)
    _, _, _, registration, _ = blocks(PAGE, "PHP", "php")
    code = f"""{application(site)} {registration}
        try {{ echo json_encode([Cache::lock('a')->get(), Cache::lock('b')->block(5)]); }}
        catch (RedisLock\\LockError $error) {{ echo $error->getMessage(); }}"""
    assert "max-ttl-ms" in php(suite, code)
    (advice,) = re.findall(r"`(\$foreverSeconds = \w+)`", (ROOT / PAGE).read_text())
    assert php(suite, re.sub(r"\$foreverSeconds = \w+", advice, code)) == "[true,true]"


def run_ruby(site: Site, holder: Holder, code: str) -> None:
    code = code.replace('require_relative "', f'require "{ROOT}/examples/ruby/')
    if holder.client == "redis-client":
        code = code.replace("new(Redis,", "new(RedisClient,")
    assert ruby(holder.suite, code).removeprefix("The token is ").isdigit()
    assert site.server.call("GET", "seat:{42}:guest") == "alice"
    assert count_calls(site.server, "lock.commit") == 1
    assert count_calls(site.server, "lock.guard") == 1, "only the read"


@pytest.mark.parametrize("holder", holders("ruby"), ids=str)
def test_ruby(site: Site, holder: Holder) -> None:
    code, _ = blocks(PAGE, "Ruby", "ruby")
    run_ruby(site, holder, code.replace("localhost:6379", f"127.0.0.1:{site.server.port}"))


@pytest.mark.parametrize("holder", holders("ruby"), ids=str)
def test_ruby_with_sentinel_and_passwords(site: Site, holder: Holder, monkeypatch: pytest.MonkeyPatch) -> None:
    monitor = f"sentinel monitor mymaster 127.0.0.1 {site.server.port} 2"
    sentinel = site.add_sentinel(monitor, "sentinel auth-pass mymaster secret")
    for server in site.server, sentinel:
        server.demand_password("secret")
    monkeypatch.setenv("REDIS_PASSWORD", "secret")
    code, set_up = blocks(PAGE, "Ruby", "ruby")
    set_up = set_up.replace("redis-1 redis-2 redis-3", "127.0.0.1").replace("26379", str(sentinel.port))
    run_ruby(site, holder, code.replace("locks.hold(", f"{set_up}locks.hold("))
