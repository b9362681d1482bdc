"""What only the examples for PHP promise."""

import os
import signal
import socket
import subprocess

import pytest
from processes import Process
from proxy import Refusals
from scene import HERE, LOSS_TIMEOUT_S, SHORT_S, Holder, Settings, ask, blocks, count_calls, holders, php, program
from servers import PATIENCE_S, Server, eventually, free_port
from site_under_test import Site

each_client = pytest.mark.parametrize("holder", holders("php"), ids=str)


def with_locks(site: Site, suite: str, code: str) -> str:
    """Runs code that has `$locks`, and prints each value that it passes to `say`."""
    return php(
        suite,
        f"""
        function say(...$values) {{ echo json_encode($values); }}
        $locks = new RedisLock\\Locks(fn () => new Predis\\Client(['port' => {site.server.port}]));
        {code}""",
    )


@each_client
def test_the_prefix_and_the_database_apply(site: Site, holder: Holder) -> None:
    alice = holder.start(site, site.server.port, Settings(db=5, prefix="shop:"))
    ask(alice, "lock k", "held")
    ask(alice, "guard SET data 7", "ok")
    ask(alice, 'commit [["SET","first",1],["SET","second",2]]', "ok")
    site.server.call("SELECT", 5)
    assert sorted(site.server.call("KEYS", "*")) == ["shop:data", "shop:first", "shop:k", "shop:second"]
    assert site.server.call("GET", "shop:first") == "1"
    assert site.server.call("GET", "shop:data") == "7"


def test_predis_without_exceptions_takes_no_error_for_a_token(site: Site, suite: str) -> None:
    site.server.call("SET", "k", "a lock from SET NX")
    alice = Holder(suite, "php", "predis").start(site, site.server.port, Settings(exceptions=False))
    assert "WRONGTYPE" in ask(alice, "lock k", "error")


def move_slot(slot: int, source: Server, target: Server) -> None:
    # An import raises the target's epoch. Otherwise, a heartbeat of the source could take the slot back.
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.call("CLUSTER", "MYID"))
    for node in target, source:
        node.call("CLUSTER", "SETSLOT", slot, "NODE", target.call("CLUSTER", "MYID"))


@each_client
def test_a_cluster_with_a_prefix(site: Site, holder: Holder) -> None:
    first, second = site.use_cluster()
    alice = holder.start(site, first.port, Settings(cluster=True, prefix="shop:", wait=0.05))
    for name in *"abcdef", 'job:{}:{"id":1}':
        master = [first, second][first.call("CLUSTER", "KEYSLOT", f"shop:{name}") // 8192]
        master.call("LOCK.ACQUIRE", f"shop:{name}", "bob", 600_000)
        ask(alice, f"lock {name}", "taken")
    for tag, master in ("{b}", first), ("{a}", second):
        ask(alice, f"lock {tag}", "held")
        ask(alice, f"guard SET {tag}:data 7", "ok")
        assert master.call("GET", f"shop:{tag}:data") == "7"
        master.call("DEL", f"shop:{tag}")
        ask(alice, f"guard DEL {tag}:data", "lost")
        ask(alice, "done", "lost")
        assert "WRONGTYPE" in ask(alice, f"lock {tag}:data", "error")

    second.call("FLUSHALL")
    move_slot(first.call("CLUSTER", "KEYSLOT", "a"), second, first)
    if holder.client == "phpredis":
        ask(alice, "lock {a}", "error")
    ask(alice, "lock {a}", "held")
    assert first.call("EXISTS", "shop:{a}")

    slot = first.call("CLUSTER", "KEYSLOT", "a")
    second.call("CLUSTER", "SETSLOT", slot, "IMPORTING", first.call("CLUSTER", "MYID"))
    first.call("CLUSTER", "SETSLOT", slot, "MIGRATING", second.call("CLUSTER", "MYID"))
    assert "TRYAGAIN" in ask(alice, 'commit [["INCR","{a}:n"]]', "error")
    first.call("MIGRATE", "127.0.0.1", second.port, "shop:{a}", 0, 30_000)
    ask(alice, 'commit [["INCR","{a}:n"]]', "error")  # The old master replies ASK.
    for node in second, first:
        node.call("CLUSTER", "SETSLOT", slot, "NODE", second.call("CLUSTER", "MYID"))
    assert ask(alice, 'commit [["INCR","{a}:n"]]', "ok") == "[1]"
    assert second.call("GET", "shop:{a}:n") == "1"


@each_client
def test_a_session_survives_an_error_but_not_its_connection(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    alice = holder.start(site, proxy.port, Settings(session=True))
    ask(alice, "lock k", "held")
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 1)
    assert "has failed: NOREPLICAS" in ask(alice, "guard SET data 1", "error")
    site.server.call("CONFIG", "SET", "min-replicas-to-write", 0)
    ask(alice, "guard SET data 2", "ok")
    proxy.close_all()
    eventually("the session ends", lambda: not site.server.call("EXISTS", "k"))
    ask(alice, "done", "lost")


@each_client
def test_it_leaves_a_master_that_has_become_a_replica(site: Site, holder: Holder) -> None:
    proxy = site.add_proxy()
    alice = holder.start(site, proxy.port, Settings())
    ask(alice, "lock k", "held")
    ask(alice, "done", "ok")
    proxy.target = site.add().port
    site.server.call("REPLICAOF", "127.0.0.1", proxy.target)
    assert "READONLY" in ask(alice, "lock k", "error")
    ask(alice, "lock k", "held")


@each_client
def test_a_long_wait_has_parts_below_the_default_timeout(site: Site, holder: Holder) -> None:
    waits = []

    def shorten(words: list[bytes]) -> list[bytes]:
        if b"BLOCK" not in words:
            return words
        waits.append(int(words[-1]))
        return [*words[:-1], b"1"]

    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    ask(holder.start(site, site.add_proxy(shorten).port, Settings(wait=120)), "lock k", "taken")
    assert waits == [50_000, 50_000, 20_000]


def test_a_client_that_has_failed_is_never_used_again(site: Site, suite: str) -> None:
    proxy = site.add_proxy()
    proxy.lose_replies(rb"LOCK\.ACQUIRE", 1)
    code = f"""
        $redis = new Redis();
        $redis->connect('127.0.0.1', {proxy.port});
        $redis->setOption(Redis::OPT_READ_TIMEOUT, {LOSS_TIMEOUT_S});
        $locks = new RedisLock\\Locks(fn () => $redis);
        foreach (['first', 'second'] as $key) {{
            try {{ $locks->acquire($key, 1000); }} catch (RedisLock\\LockError $error) {{ echo $error->getMessage(); }}
        }}"""
    assert php(suite, code).endswith("must return a new client each time")


def test_a_client_whose_set_up_has_failed_is_replaced(site: Site, suite: str) -> None:
    code = f"""
        $databases = [5, 999, 999, null, null]; // A failed request connects again for its CANCEL.
        $locks = new RedisLock\\Locks(function () use (&$databases) {{
            $redis = new Redis();
            if ($database = array_pop($databases)) {{
                $redis->connect('127.0.0.1', {site.server.port});
                $redis->select($database);
            }}
            return $redis;
        }});
        for ($try = 0; $try < 3; $try++) {{
            try {{ $locks->acquire('k', 600000); }} catch (RedisLock\\LockError) {{ echo 'x'; }}
        }}"""
    assert php(suite, code) == "xx"
    assert list(site.server.call("INFO", "keyspace")) == ["db5"]


def test_an_invalid_address_shows_no_password(suite: str) -> None:
    code = r"""
        $locks = new RedisLock\Locks(fn () => new Predis\Client('redis://alice:secret/@127.0.0.1'));
        try { $locks->acquire('k', 1000); } catch (RedisLock\LockError $error) { echo $error; }"""
    shown = php(suite, code)
    assert "address" in shown
    assert "secret" not in shown


def test_a_forked_process_gets_its_own_connection(site: Site, suite: str) -> None:
    code = """
        $connection = fn () => $locks->connection->send('CLIENT', 'ID');
        $before = $connection();
        if (pcntl_fork() === 0) {
            say($connection() === $before);
            exit;
        }
        pcntl_wait($status);
        say($connection() === $before);"""
    assert with_locks(site, suite, code) == "[false][true]"


def test_a_forked_process_that_leaves_the_work_releases_nothing(site: Site, suite: str) -> None:
    code = """
        $work = function ($hold) {
            foreach ([fn () => null, fn () => throw new LogicException()] as $leave) {
                if (pcntl_fork() === 0) {
                    return $leave();
                }
                pcntl_wait($status);
                say($hold->isLive());
            }
        };
        try {
            $locks->hold('k', $work);
        } catch (LogicException) {
        }"""
    assert with_locks(site, suite, code) == "[true][true]"
    assert not site.server.call("EXISTS", "k")


def test_a_signal_handler_can_extend_during_a_command_of_predis(site: Site, suite: str) -> None:
    def interrupt_guard(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.GUARD":
            process_id = site.server.call("LOCK.INFO", "k")["held-by"][0]["owner"].split(":")[1]
            os.kill(int(process_id), signal.SIGALRM)
        return words

    site.server.call("SET", "data", "seven")
    code = f"""
        $locks = new RedisLock\\Locks(fn () => new Predis\\Client(['port' => {site.add_proxy(interrupt_guard).port}]));
        pcntl_async_signals(true);
        $locks->hold('k', function ($hold) {{
            pcntl_signal(SIGALRM, function () use ($hold) {{
                $hold->extend(30_000);
                echo 'extended ';
            }});
            echo $hold->guard('GET', 'data'), ' ';
            echo $hold->guard('GET', 'data');
        }});"""
    assert php(suite, code) == "extended seven extended seven"


@each_client
@pytest.mark.parametrize(
    ("commands", "error"),
    [
        ("[['INCR', 'n']]", "CommitUnconfirmed"),
        ("[['INCR', 'n'], ['LPOP', 'n']]", "CommitUnconfirmed"),
        ("[['INCR', 'n'], ['EXPIRE', 'late', 1]]", "CommitUnconfirmed"),
        ("[['INCR', 'n'], ['KEYS', '*']]", "LockError"),
    ],
    ids=["done", "halted", "unconfirmed", "refused"],
)
def test_a_failed_extension_in_a_signal_handler_hides_no_commit(
    site: Site, holder: Holder, commands: str, error: str
) -> None:
    refusals = Refusals(b"LOCK.EXTEND")

    def interrupt_commit(words: list[bytes]) -> list[bytes]:
        if words[0] == b"LOCK.COMMIT":
            refusals.begin("NOREPLICAS no replica has confirmed", 100)
            process_id = site.server.call("LOCK.INFO", "k")["held-by"][0]["owner"].split(":")[1]
            os.kill(int(process_id), signal.SIGALRM)
        if b"late" in words:
            return [b"EVAL", b"redis.call('INCR', 'n') return redis.error_reply('UNBLOCKED too few replicas')", b"0"]
        return refusals(words)

    code = f"""
        $server = ['host' => '127.0.0.1', 'port' => {site.add_proxy(interrupt_commit).port}];
        $redis = new Illuminate\\Redis\\RedisManager(null, '{holder.client}', ['default' => $server]);
        $hold = (new RedisLock\\Locks(fn () => $redis->resolve('default')->client()))->acquire('k', 600_000);
        pcntl_async_signals(true);
        pcntl_signal(SIGALRM, fn () => $hold->extend(600_000));
        try {{
            $hold->commit({commands});
        }} catch (RedisLock\\LockError $error) {{
            echo $error::class, ' ', $error->getMessage();
        }}"""
    found = php(holder.suite, code)
    assert found.startswith(f"RedisLock\\{error} ")
    assert "NOREPLICAS" in found
    assert site.server.call("EXISTS", "n") == (error == "CommitUnconfirmed")


WAIT_OF_LARAVEL = r"(new RedisLock\LaravelStore($locks, 900, $redis))->lock('k', 600)->block(30)"


def interrupt_a_waiting_job(site: Site, holder: Holder, handler: str, wait: str = WAIT_OF_LARAVEL) -> Process:
    """Sends the alarm of Laravel's queue worker to a job that waits for `k`, and then frees the key."""
    code = f"""
        require '{HERE}/prelude.php';
        $server = ['host' => '127.0.0.1', 'port' => {site.server.port}];
        $redis = new Illuminate\\Redis\\RedisManager(null, '{holder.client}', ['default' => $server]);
        $locks = new RedisLock\\Locks(fn () => $redis->resolve('default')->client());
        pcntl_async_signals(true);
        pcntl_signal(SIGALRM, function () {{ {handler} }});
        try {{
            {wait};
            echo "held\\n";
        }} catch (RedisLock\\LockLost $loss) {{
            echo $loss->getMessage(), "\\n";
        }}"""
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    job = site.start(program(holder.suite, "php"), "-r", code)
    eventually("the job waits", lambda: site.server.waiters("k"))
    job.process.send_signal(signal.SIGALRM)
    site.server.call("LOCK.RELEASE", "k", "bob")
    return job


def lease_left_ms(server: Server) -> int:
    return max((int(hold["ttl-ms"]) for hold in server.call("LOCK.INFO", "k")["held-by"]), default=0)


@each_client
def test_a_job_that_times_out_in_its_wait_leaves_a_short_lease(site: Site, holder: Holder) -> None:
    job = interrupt_a_waiting_job(site, holder, "posix_kill(getmypid(), SIGKILL);")
    assert job.process.wait(PATIENCE_S) == -signal.SIGKILL
    assert lease_left_ms(site.server) <= 5000


@pytest.mark.parametrize("holder", holders("laravel"), ids=str)
@pytest.mark.parametrize("handler", ["quick", "slow"])
def test_a_job_that_survives_its_signal_gets_the_full_lease(site: Site, holder: Holder, handler: str) -> None:
    job = interrupt_a_waiting_job(site, holder, r'echo "handling\n"; fgets(STDIN);')
    job.read("handling")
    if handler == "slow":
        site.server.call("DEL", "k")  # The test need not wait for the end of the first lease.
    ask(job, "return", "held")
    assert lease_left_ms(site.server) > 500_000


@pytest.mark.parametrize("holder", holders("laravel"), ids=str)
def test_a_wait_hides_no_loss_that_a_signal_handler_reports(site: Site, holder: Holder) -> None:
    handler = r"(new RedisLock\Hold($GLOBALS['locks']->connection, 'outer', 'alice', 1))->extend(1000);"
    job = interrupt_a_waiting_job(site, holder, handler, "$locks->acquire('k', 600_000, 30_000)")
    job.read("the lock outer is lost")


def test_symfony_shares_promotes_and_serializes_a_lock(site: Site, suite: str) -> None:
    code = r"""
        $factory = new Symfony\Component\Lock\LockFactory(new RedisLock\SymfonyStore($locks));
        $key = new Symfony\Component\Lock\Key('k');
        $alice = $factory->createLockFromKey($key, 600, false);
        $bob = $factory->createLock('k');
        say($alice->acquireRead(), $bob->acquireRead(), $alice->acquire(), $alice->isAcquired());
        $bob->release();
        say($alice->acquire(), $alice->acquire(), $bob->acquireRead());
        say($alice->acquireRead(), $bob->acquireRead());
        $bob->release();
        $factory->createLockFromKey(unserialize(serialize($key)))->release();
        say($alice->isAcquired(), $bob->acquire(), $alice->acquire());
        $bob->release();
        say($alice->acquire());
        $alice->refresh(100);"""
    expected = "[true,true,false,true] [true,true,false] [true,true] [false,true,false] [true]"
    assert with_locks(site, suite, code) == expected.replace(" ", "")
    assert site.server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] <= 100_000


def test_a_forked_process_releases_a_lock_of_the_frameworks(site: Site, suite: str) -> None:
    code = r"""
        $factory = new Symfony\Component\Lock\LockFactory(new RedisLock\SymfonyStore($locks));
        $lock = $factory->createLock('k');
        $lock->acquire();
        pcntl_fork() ? pcntl_wait($status) : exit();
        say($lock->isAcquired());

        $store = new RedisLock\LaravelStore($locks, 900, new Illuminate\Redis\RedisManager(null, 'predis', []));
        $lock = $store->lock('k', 600);
        $lock->block(1, function () use ($lock) {
            if (pcntl_fork() !== 0) {
                pcntl_wait($status);
                say($lock->refresh());
            }
        });"""
    assert with_locks(site, suite, code) == "[false][false]"


def test_symfony_keeps_no_lock_for_an_expired_key(site: Site, suite: str) -> None:
    code = r"""
        $key = new Symfony\Component\Lock\Key('k');
        $key->reduceLifetime(0);
        try {
            (new RedisLock\SymfonyStore($locks))->save($key);
        } catch (Symfony\Component\Lock\Exception\LockExpiredException) {
            say('expired');
        }"""
    assert with_locks(site, suite, code) == '["expired"]'
    assert not site.server.call("EXISTS", "k")


def test_a_holder_of_symfony_that_never_releases_counts_as_expired(site: Site, suite: str) -> None:
    code = r"""
        $factory = new Symfony\Component\Lock\LockFactory(new RedisLock\SymfonyStore($locks));
        say($factory->createLock('k', 2, false)->acquire());"""
    assert with_locks(site, suite, code) == "[true]"
    eventually("the lease expires", lambda: site.server.client.info("redislock")["redislock_expired_leases"] == 1)


def test_a_reader_of_symfony_waits_to_become_a_writer(site: Site, suite: str) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "bob", SHORT_S * 1000, "SHARED")
    code = r"""
        $factory = new Symfony\Component\Lock\LockFactory(new RedisLock\SymfonyStore($locks));
        $lock = $factory->createLock('k', 600, false);
        say($lock->acquireRead(true), $lock->acquire(true));"""
    assert with_locks(site, suite, code) == "[true,true]"
    info = site.server.call("LOCK.INFO", "k")
    assert (info["mode"], info["holders"]) == ("exclusive", 1)


def test_laravel_keeps_its_rules_for_owners(site: Site, suite: str) -> None:
    code = r"""
        $store = new RedisLock\LaravelStore($locks, 900, new Illuminate\Redis\RedisManager(null, 'predis', []));
        $lock = $store->lock('k', 600, 'web:1');
        say($lock->get(), $lock->get(), $store->lock('k', 600, 'web:1')->get());
        say($store->restoreLock('k', 'web')->release(), $store->restoreLock('k', 'web:1')->release());
        say($store->lock('k', 600, 'web:1')->get(), $lock->release(), $lock->refresh());
        $store->lock('k')->forceRelease();
        say($store->lock('k')->get());"""
    assert with_locks(site, suite, code) == "[true,false,false][false,true][true,false,false][true]"
    assert 600_000 < site.server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] <= 900_000


def test_laravel_frees_a_forgotten_hold_by_force(site: Site, suite: str) -> None:
    site.server.call("LOCK.ACQUIRE", "k", "bob", 600_000)
    site.server.evict_all()
    code = r"""
        $store = new RedisLock\LaravelStore($locks, 900, new Illuminate\Redis\RedisManager(null, 'predis', []));
        $store->lock('k')->forceRelease();
        say($store->lock('k')->get());"""
    assert with_locks(site, suite, code) == "[true]"


class Fpm:
    """PHP-FPM with one worker. It runs the examples of the page: the first, and then the one with SESSION."""

    def __init__(self, site: Site, suite: str) -> None:
        self.site, self.suite, self.port = site, suite, free_port()
        config = site.folder / "fpm.conf"
        config.write_text(
            f"[global]\nerror_log = {site.folder}/fpm.log\n"
            f"[www]\nlisten = 127.0.0.1:{self.port}\npm = static\npm.max_children = 1\n"
        )
        command = [program(suite, "php-fpm"), "--nodaemonize", "--allow-to-run-as-root", "--fpm-config", str(config)]
        self.process = subprocess.Popen(command)

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def request(self, slow_call: str, connect: str = "connect") -> Process:
        code = "".join(blocks("examples/README.md", "PHP", "php")[:2])
        code = code.replace("connect('localhost', 6379)", f"{connect}('127.0.0.1', {self.site.server.port})")
        code = code.replace("'Locks.php'", f"'{HERE}/../../examples/php/Locks.php'")
        script = self.site.folder / "index.php"
        script.write_text(f"<?php {code} function makeReport() {{ {slow_call} }}")
        eventually("PHP-FPM listens", self.is_listening)
        command = [program(self.suite, "cgi-fcgi"), "-bind", "-connect", f"127.0.0.1:{self.port}"]
        client = Process(command, env={"SCRIPT_FILENAME": str(script), "REQUEST_METHOD": "GET"})
        self.site.running.append(client)
        return client

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(PATIENCE_S)


def test_a_session_frees_the_lock_of_a_dead_request_in_fpm(site: Site, suite: str) -> None:
    def is_held() -> bool:
        return bool(site.server.call("EXISTS", "report:{7}"))

    fatal_error = "ini_set('memory_limit', '8M'); return str_repeat('x', 20_000_000);"
    fpm = Fpm(site, suite)
    try:
        fpm.request("return json_encode([PHP_SAPI, extension_loaded('pcntl'), PHP_ZTS]);").wait()
        assert site.server.call("GET", "report:{7}:text") in ('["fpm-fcgi",false,0]', '["fpm-fcgi",false,false]')
        assert count_calls(site.server, "lock.commit") == 2, "the seat and the report"

        fpm.request(fatal_error).wait()
        eventually("a fatal error frees the lock", lambda: not is_held())

        fpm.request("sleep(600);")
        eventually("the request holds the lock", is_held)
        worker = site.server.call("LOCK.INFO", "report:{7}")["held-by"][0]["owner"].split(":")[1]
        os.kill(int(worker), signal.SIGKILL)
        eventually("the worker's death frees the lock", lambda: not is_held())

        fpm.request(fatal_error, connect="pconnect").wait()
        assert site.server.call("LOCK.ACQUIRE", "report:{7}", "bob", 1000, "BLOCK", 500) is None, "not with pconnect"
    finally:
        fpm.stop()
