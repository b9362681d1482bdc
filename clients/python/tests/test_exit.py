"""Signals, exits and forks."""

import signal
import sys
import time

import pytest
from servers import Server, eventually
from support import Run, holder

SLOW_ENDS = [
    "die = signal.raise_signal; signal.raise_signal = lambda number: (time.sleep(0.04), die(number)); die(15)",
    "late.append(lambda: time.sleep(0.2))",
]


@pytest.mark.parametrize("end", SLOW_ENDS, ids=["signal", "exit"])
def test_no_release_while_a_thread_works(run: Run, server: Server, end: str) -> None:
    program = f"""
        def work():
            with locks.lock("k"):
                held.set()
                while client.exists("k"):
                    pass
                os._exit(9)
        held = threading.Event()
        threading.Thread(target=work, daemon=True).start()
        held.wait()
        {end}
        """
    # The kernel holds a packet back for only 200 ms, and a busy machine can take longer.
    assert any(run(program).wait() in (0, -signal.SIGTERM) for _ in range(5))
    eventually("released", lambda: server.call("DBSIZE") == 0)


@pytest.mark.skipif((3, 12) <= sys.version_info < (3, 12, 3), reason="no thread starts after the end of main")
def test_thread_outlives_main(run: Run, server: Server) -> None:
    process = run("""
        def work():
            with locks.lock("k") as hold:
                held.set()
                threading.main_thread().join()
                print(hold.guard("INCR", "count"))
        held = threading.Event()
        threading.Thread(target=work).start()
        held.wait()
        """)
    process.read("1")
    eventually("released", lambda: not server.call("EXISTS", "k"))


def test_program_keeps_its_handler(run: Run) -> None:
    process = run("""
        previous = signal.signal(signal.SIGTERM, lambda *arguments: (previous(*arguments), print("handled")))
        with redislock.Locks(client).lock("k") as hold:
            signal.raise_signal(signal.SIGTERM)
            hold.guard("INCR", "count")
        """)
    process.read("handled")
    assert process.wait() == 0


@pytest.mark.parametrize("end", ["signal.raise_signal(signal.SIGTERM)", "sys.exit()"])
def test_end_frees_all_but_at_least(run: Run, server: Server, end: str) -> None:
    run(f"""
        for number in range(500):
            locks.acquire(str(number))
        client.lock("endless", lock_class=redislock.Lock).acquire()
        asyncio.run(redislock.AsyncLocks(client).acquire("k", ttl=600, at_least=100))
        {end}
        """).wait()
    eventually("released", lambda: server.client.info("redislock")["redislock_releases"] == 501)
    eventually("shortened", lambda: holder(server)["ttl-ms"] <= 100_000)


def test_frozen_server_does_not_keep_the_process(run: Run, server: Server) -> None:
    process = run("locks.acquire('k'); print('held'); [time.sleep(0.1) for _ in range(600)]")
    process.read("held")
    server.freeze()
    process.process.terminate()
    assert process.wait() == -signal.SIGTERM


def test_fork(run: Run, server: Server) -> None:
    process = run("""
        with locks.lock("k") as hold:
            if os.fork() == 0:
                signal.alarm(60)
                for step in hold.check, lambda: locks.acquire("k", wait=0):
                    try:
                        step()
                    except redislock.LockError as error:
                        print(type(error).__name__)
                own = locks.acquire("child")
                client.delete("child")
                print(own.wait_lost(30))
                sys.exit()
            os.wait()
            print("parent")
            input()
        """)
    for line in "LockLost", "LockTaken", "True", "parent":
        process.read(line)
    time.sleep(0.05)
    assert server.call("EXISTS", "k")
