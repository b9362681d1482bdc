"""Runs the code of examples/README.md. test_php.py runs the part for PHP-FPM."""

from scene import blocks, php, ruby
from servers import ROOT
from site_under_test import Site

PAGE = "examples/README.md"


def test_php_symfony_and_laravel(site: Site, suite: str) -> None:
    first, _, symfony, registration, laravel = blocks(PAGE, "PHP", "php")
    application = f"""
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
    first = first.replace("'localhost', 6379", f"'127.0.0.1', {site.server.port}")
    own_lock = """
        $own = new Illuminate\\Cache\\RedisStore($app['redis'], 'cache');
        Cache::lock('new', 600)->get();
        $own->lock('old', 600)->get();
        echo json_encode($own->lock('new', 600)->get());
        try { Cache::lock('old', 600)->get(); } catch (RedisLock\\LockError $error) { echo ' throws'; }
        Cache::put('page', 7);
        echo ' ', Cache::get('page');"""
    assert php(suite, application + first + symfony + registration + laravel + own_lock) == "false throws 7"
    assert site.server.call("MGET", "seat:{42}:guest", "invoice:{7}:state") == ["alice", "paid"]
    site.server.call("SELECT", 1)
    assert site.server.call("GET", "app:order:{7}:state") == "paid"


def test_ruby(site: Site, suite: str) -> None:
    (code,) = blocks(PAGE, "Ruby", "ruby")
    code = code.replace("localhost:6379", f"127.0.0.1:{site.server.port}")
    code = code.replace('require_relative "', f'require "{ROOT}/examples/ruby/')
    assert ruby(suite, code).removeprefix("The token is ").isdigit()
    assert site.server.call("GET", "seat:{42}:guest") == "alice"
