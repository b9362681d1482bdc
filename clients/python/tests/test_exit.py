"""Signals, exits and forks."""

import signal

import pytest
from conftest import LONG, Run
from servers import Server, eventually

TERMINATE = "signal.raise_signal(signal.SIGTERM); time.sleep(30)"
GEVENT = "from gevent import monkey; monkey.patch_all(ssl=False)"
SLOW_ENDS = [
    f"die = os.kill; os.kill = lambda *a: (time.sleep(0.2), die(*a)); redislock.handle_signals(); {TERMINATE}",
    "",
]


def test_handler_exists_only_with_a_lock(run: Run) -> None:
    process = run("""
        handles = lambda: signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
        assert not handles() and threading.active_count() == 1
        with locks.lock("k"):
            assert handles()
            assert os.waitpid(os.fork() or os._exit(handles()), 0)[1] == 0
        assert not handles()
        for no in False, 0:
            redislock.handle_signals(no)
            with locks.lock("k"):
                assert not handles()
        redislock.handle_signals()
        assert handles()
        assert os.waitpid(os.fork() or os._exit(handles()), 0)[1] == 0
        signal.signal(signal.SIGTERM, print)
        with locks.lock("k"):
            assert signal.getsignal(signal.SIGTERM) is print
        """)
    assert process.wait() == 0


def test_a_release_that_waits_for_a_replica_holds_up_no_other(run: Run, server: Server) -> None:
    assert server.call("LOCK.ACQUIRE", "k", "other", 600_000)
    process = run("""
        for _ in range(3):
            threading.Thread(target=locks.acquire, args=["k"], daemon=True).start()
        input()
        """)
    eventually("all wait", lambda: server.waiters("k") == 3)
    server.call("CONFIG", "SET", "redislock.confirm-grants", "yes")
    process.send("exit")
    assert process.wait() == 0
    assert server.client.info("commandstats")["cmdstat_lock.release"]["calls"] >= 2
    assert server.waiters("k") == 0


def test_an_acl_without_transactions_causes_no_warning(run: Run, server: Server) -> None:
    server.call("ACL", "SETUSER", "default", "-multi", "-exec")
    process = run("""
        sys.stderr, redislock._lock._exit_hooks.MASTER_TIME = sys.stdout, 30
        locks.acquire("k")
        threading.Thread(target=locks.acquire, args=["k"], daemon=True).start()
        input()
        """)
    eventually("it waits", lambda: server.waiters("k"))
    process.send("exit")
    process.read("(end of output)")
    eventually("released", lambda: server.call("DBSIZE") == 0)


@pytest.mark.parametrize("end", SLOW_ENDS, ids=["signal", "exit"])
def test_no_release_while_a_thread_works(run: Run, server: Server, end: str) -> None:
    process = run(f"""
        def work():
            with locks.lock("k"):
                held.set()
                while client.exists("k"):
                    pass
                os._exit(9)
        atexit.register(time.sleep, 0.2)
        held = threading.Event()
        threading.Thread(target=work, daemon=True).start()
        held.wait()
        {end}
        """)
    assert process.wait() == (-signal.SIGTERM if end else 0)
    eventually("released", lambda: server.call("DBSIZE") == 0)


@pytest.mark.parametrize("start", ["", GEVENT], ids=["", "gevent"])
@pytest.mark.parametrize(
    "end", [TERMINATE, "", f"previous = signal.signal(15, lambda *a: previous(*a)); {TERMINATE}"], ids=range(3)
)
def test_end_frees_all_but_at_least(run: Run, server: Server, start: str, end: str) -> None:
    process = run(f"""
        {start}
        holds = [locks.acquire(str(number), shared=number % 2, cooldown=600) for number in range(100)]
        client.lock("endless", lock_class=redislock.Lock).acquire()
        locks.acquire("k", at_least=100)
        {end}
        """)
    assert process.wait() == (-signal.SIGTERM if end else 0)
    eventually("released", lambda: server.call("DBSIZE") == 1)
    assert server.call("LOCK.INFO", "k")["held-by"][0]["ttl-ms"] > 500_000, "the work may outlast a shorter lease"


@pytest.mark.parametrize("end", [f"redislock.handle_signals(); {TERMINATE}", ""], ids=["signal", "exit"])
def test_no_thread_gets_a_lock_while_the_process_ends(run: Run, server: Server, end: str) -> None:
    process = run(f"""
        def connect(self, connect=redis.Connection.connect):
            if threading.current_thread().name != "redislock":  # The connection for the last commands opens.
                is_ending.set()
                time.sleep(0.2)
            connect(self)
        redis.Connection.connect, is_ending = connect, threading.Event()
        threading.Thread(target=lambda: (is_ending.wait(), locks.acquire("late")), daemon=True).start()
        locks.acquire("k")
        {end}
        """)
    assert process.wait() == (-signal.SIGTERM if end else 0)
    assert not server.call("EXISTS", "late")


def test_a_thread_whose_grant_comes_during_the_exit_sleeps(run: Run, server: Server) -> None:
    """Threads that spin would use up the time of the last commands."""
    process = run("""
        def begin(self, *arguments, begin=redislock._lock._lease.Lease.begin):
            self._runtime.halt(1)
            return begin(self, *arguments)
        redislock._lock._lease.Lease.begin = begin
        before = time.thread_time()
        try:
            locks.acquire("k")
        except redislock.LockLost:
            print("seconds", time.thread_time() - before)
        """)
    assert float(process.read("seconds")) < 0.2
    assert process.wait() == 0
    assert not server.call("EXISTS", "k")


def test_interrupt_in_a_greenlet_of_the_package(run: Run) -> None:
    process = run(f"""
        {GEVENT}
        connect, signals = redis.Connection.connect, [signal.SIGINT]
        redis.Connection.connect = lambda self: (signals and signal.raise_signal(signals.pop()), connect(self))
        try:
            locks.acquire("k")
        except KeyboardInterrupt:
            print("interrupted")
        print(locks.acquire("other").guard("INCR", "count"))
        """)
    for line in "interrupted", "1":
        process.read(line)


@pytest.mark.parametrize("start", ["", GEVENT], ids=["", "gevent"])
def test_frozen_server_does_not_keep_the_process(run: Run, server: Server, start: str) -> None:
    # The sleeps are short, because Python is late for a signal that arrives in the instant before a sleep.
    process = run(f"{start}\nlocks.acquire('k'); print('held')\nfor _ in range(6000): time.sleep(0.1)")
    process.read("held")
    server.freeze()
    process.process.terminate()
    assert process.wait() == -signal.SIGTERM


def test_signal_in_a_greenlet_that_the_release_needs(run: Run) -> None:
    process = run(f"""
        import _thread, socket
        mutex = _thread.allocate_lock()  # gevent's resolver has one of this kind.
        {GEVENT}
        locks.acquire("k")
        with mutex:
            socket.getaddrinfo = lambda *_: mutex.acquire()
            {TERMINATE}
        """)
    assert process.wait() == -signal.SIGTERM


def test_threads_of_the_package_take_no_signal(run: Run) -> None:
    process = run("""
        blocked = lambda: signal.pthread_sigmask(signal.SIG_BLOCK, [])
        connect, masks = redis.Connection.connect, []
        redis.Connection.connect = lambda self: (masks.append(blocked()), connect(self))
        with locks.lock("k"):
            assert masks[0] == {signal.SIGTERM, signal.SIGINT} and not blocked()
        """)
    assert process.wait() == 0


def test_thread_outlives_main(run: Run) -> None:
    run("""
        def work():
            threading.main_thread().join()
            with locks.lock("k") as hold:
                print(hold.guard("INCR", "count"))
        threading.Thread(target=work).start()
        """).read("1")


@pytest.mark.parametrize("order", ["before", "after"])
def test_an_exit_handler_can_lock(run: Run, server: Server, order: str) -> None:
    """The handler runs before or after that of the package, and needs new threads."""
    process = run(f"""
        def work():
            with locks.lock("k") as hold:
                print(hold.guard("INCR", "count"))
        atexit.register(work)
        if {order == "after"}:
            atexit.unregister(redislock._lock._exit_hooks._at_exit)
            atexit.register(redislock._lock._exit_hooks._at_exit)
        """)
    process.read("1")
    assert process.wait() == 0
    eventually("released", lambda: not server.call("EXISTS", "k"))


@pytest.mark.parametrize("end", ["", "locks._runtime()._pools.clear()"], ids=["idle thread", "no thread"])
def test_a_finalizer_releases_at_the_end_of_the_interpreter(run: Run, server: Server, end: str) -> None:
    """By then, no other thread runs, none can start, and Python refuses to wait for one."""
    process = run(f"""
        def rows():
            try:
                with locks.lock("k"):
                    yield
            except BaseException as error:
                os.write(1, f"error {{type(error).__name__}} {{sys.is_finalizing()}}\\n".encode())
        redislock._system._background.IDLE_TIME = {LONG}
        unfinished = rows()
        next(unfinished)
        {end}
        """)
    assert process.read("error") == "GeneratorExit True"
    assert process.wait() == 0
    eventually("released", lambda: not server.call("EXISTS", "k"))


def test_fork(run: Run) -> None:
    process = run("""
        with locks.lock("k") as hold:
            if os.fork() == 0:
                signal.alarm(60)
                own = locks.acquire("child")
                client.delete("child")
                print(hold.wait_lost(0), own.wait_lost(30))
                sys.exit()
            os.wait()
            print(hold.guard("INCR", "count"))
        """)
    for line in "True True", "1":
        process.read(line)
