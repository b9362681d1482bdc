"""No write is lost if `redis-lock failover` is killed, or if the program or the master stalls."""

import signal
import socket
import time
from contextlib import ExitStack

from processes import Process
from servers import PATIENCE_S, Server, eventually
from site_under_test import Site
from watched_group import UNCONFIRMED, Group, hiding_promotion, keeping_writes, log_commands, logged_commands

LONG_PAUSE_S = 42
# The program gives the sentinels 10 s.
PROGRAM_STALL_S = 10.5
# The program waits 2.5 s for each reply.
MASTER_STALL_S = 5.5


def stop_after_the_promotion(group: Group) -> Process:
    """Returns the stopped program, which has not heard of the promotion yet."""
    with hiding_promotion(group):
        program = group.start_failover()
        group.await_promotion()
        program.process.send_signal(signal.SIGSTOP)
    return program


def is_suspected(server: Server, sentinel: Server) -> bool:
    entries = sentinel.call("SENTINEL", "REPLICAS", "main")
    return any(int(it["port"]) == server.port and "s_down" in it["flags"] for it in entries)


def test_after_a_kill_the_old_master_acknowledges_nothing(site: Site) -> None:
    group = Group(site, UNCONFIRMED, sentinels=3)
    group.suspect_after(3000)
    token = group.old.call("LOCK.FENCE", "held")
    group.old.call("LOCK.ACQUIRE", "short", "alice", 20_000)
    requests = [
        "SET late 1",
        f"LOCK.COMMIT held {token} 3 SET late 2",
        # Alice's lease ends in the pause.
        "LOCK.ACQUIRE short bob 20000 BLOCK 100000",
    ]
    stop_after_the_promotion(group).kill()
    with ExitStack() as cleanup:
        clients = []
        for request in requests:
            client = socket.create_connection(("127.0.0.1", group.old.port), LONG_PAUSE_S + PATIENCE_S)
            clients.append(cleanup.enter_context(client))
            client.sendall(f"{request}\r\n".encode())

        eventually("it looks down", lambda: all(is_suspected(group.old, it) for it in group.sentinels))
        # Another failover would make the sentinels begin their wait anew.
        assert "for a second master; nothing has changed" in site.shell("redis-lock failover", 1).stderr

        assert [client.recv(100) for client in clients] == [b""] * len(requests)
    eventually("the old master follows", group.is_whole)
    assert group.master.call("LOCK.COMMIT", "held", token, 2, "INCR", "late") == [1]
    eventually("it applies writes", lambda: group.old.call("GET", "late") == "1")


def test_a_stalled_program_finishes_the_failover(site: Site) -> None:
    group = Group(site)
    with keeping_writes(group):
        program = stop_after_the_promotion(group)
        time.sleep(PROGRAM_STALL_S)
        program.process.send_signal(signal.SIGCONT)
        assert program.wait() == 0, program.read()
        group.expect_new_master()
    assert "+reset-master" not in (group.sentinel.folder / "log").read_text(), "it has acted on an outdated report"


def test_it_waits_for_a_stalled_master(site: Site) -> None:
    group = Group(site)
    with keeping_writes(group):
        program = stop_after_the_promotion(group)
        group.old.freeze()
        program.process.send_signal(signal.SIGCONT)
        time.sleep(MASTER_STALL_S)
        group.old.thaw()
        assert program.wait() == 0, program.read()
        group.expect_new_master()


def test_the_pause_grows_with_the_sentinels_patience_and_shrinks_with_the_demotion(site: Site) -> None:
    group = Group(site)
    group.suspect_after(60_000)
    log_commands(group.old)
    site.shell("redis-lock failover")
    commands = logged_commands(group.old)
    demotion = commands.index(f"REPLICAOF 127.0.0.1 {group.master.port}")
    assert "CLIENT PAUSE 72000 WRITE" in commands[:demotion]
    # A kill before the next command would leave a replica that applies nothing.
    assert commands[demotion + 1 : demotion + 3] == ["CLIENT UNPAUSE", "CLIENT PAUSE 5000 WRITE"]
