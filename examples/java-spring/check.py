"""Runs two instances of the shop with Sentinel and confirmed grants. The arguments are the command of an instance."""

import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from processes import Process
from servers import MODULE, ROOT, eventually
from setups import HOST, Sentinel

PAY, YOURS, TAKEN = "Press Enter to pay.", "The seat is yours.", "The seat is taken."
REPORT, LEAD, STEP_DOWN = "I write the report.", "I lead.", "I step down."
LEADER_LEASE_S = 8


class Instance(Process):
    """A shop. Its threads print in any order, so the test counts lines."""

    def __init__(self, setup: Sentinel, profile: str) -> None:
        settings = [
            f"--spring.profiles.active={profile}",
            "--spring.data.redis.sentinel.master=main",
            f"--spring.data.redis.sentinel.nodes={HOST}:{setup.sentinel.port}",
        ]
        super().__init__([*sys.argv[1:], *settings])
        self.said: list[str] = []
        setup.cleanup.callback(self.count, "")  # prints the last lines
        setup.cleanup.callback(self.kill)

    def count(self, line: str) -> int:
        while not self.lines.empty():
            self.said.append(self.read())
            print(f"{self.process.pid}: {self.said[-1]}")
        return self.said.count(line)

    def expect(self, line: str) -> None:
        eventually(line, lambda: self.count(line) or self.process.poll() is not None, 120)
        assert self.count(line), f"the instance has ended before: {line}"


def start_two(setup: Sentinel, profile: str) -> list[Instance]:
    shops = [Instance(setup, profile) for _ in range(2)]
    for shop in shops:
        shop.expect("Type a seat and a guest.")
    return shops


def total(shops: list[Instance], line: str) -> int:
    return sum(shop.count(line) for shop in shops)


def holder(setup: Sentinel, key: str) -> Any:
    (only,) = setup.server.call("LOCK.INFO", key)["held-by"]
    return only


def finish_booking(setup: Sentinel, first: Instance, second: Instance, seat: str) -> None:
    first.send("")
    first.expect(YOURS)
    second.expect(TAKEN)
    second.send(f"{seat} alice")  # She has not heard the first answer.
    second.expect(YOURS)
    assert not second.count(PAY), "the seat was paid twice"
    assert setup.server.call("GET", f"guest:{seat}") == "alice"


def on_redisson(setup: Sentinel) -> None:
    first, second = shops = start_two(setup, "before")
    first.send("1 alice")
    first.expect(PAY)
    assert setup.server.call("TYPE", "seat:1") == "hash"
    second.send("1 bob")
    finish_booking(setup, first, second, "1")
    print("The service runs on Redisson: ok")

    eventually("somebody leads", lambda: total(shops, LEAD))
    leader, follower = shops if first.count(LEAD) else shops[::-1]
    eventually("three leases pass", lambda: holder(setup, "shop:leader")["held-ms"] > 3000 * LEADER_LEASE_S, 60)
    assert (total(shops, LEAD), total(shops, STEP_DOWN)) == (1, 0)
    assert total(shops, REPORT) == 1
    print("One instance leads, and the job has run once: ok")

    leader.kill()
    follower.expect(LEAD)
    follower.process.terminate()
    follower.wait()
    print("The other instance takes over after kill -9: ok")


def on_redis_lock(setup: Sentinel) -> None:
    first, second = shops = start_two(setup, "default")
    key = "seat:2:redis-lock"
    first.send("2 alice")
    first.expect(PAY)
    token = holder(setup, key)["token"]
    second.send("2 bob")
    eventually("bob waits", lambda: setup.server.waiters(key))

    setup.fail_over()
    eventually("bob waits at the new master", lambda: setup.server.waiters(key))

    def lease_end() -> float:
        return time.monotonic() + int(holder(setup, key)["ttl-ms"]) / 1000

    end = lease_end()
    eventually("the new master extends the lease", lambda: lease_end() > end + 1)
    assert holder(setup, key)["token"] == token
    finish_booking(setup, first, second, "2")
    assert total(shops, REPORT) == 0, "the job has run twice in an hour"
    print("The service keeps its lock across kill -9 of the master: ok")

    setup.server.call("DEL", "job-lock:default:report")
    eventually("the job runs at the new master", lambda: total(shops, REPORT))
    eventually("one leads", lambda: total(shops, LEAD) - total(shops, STEP_DOWN) == 1)


def compare_page() -> None:
    files = [*Path(__file__).parent.glob("src/**/*.java"), *ROOT.glob("clients/java/src/test/**/StarterTest.java")]
    code = " ".join(" ".join(file.read_text() for file in files).split())
    blocks = [part.split("```")[0] for part in (ROOT / "docs/MOVING.md").read_text().split("```java\n")[1:]]
    assert blocks
    for block in blocks:
        assert " ".join(block.split()) in code, f"docs/MOVING.md has code that is not tested:\n{block}"


if __name__ == "__main__":
    compare_page()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
        servers = Sentinel(Path(folder), MODULE, cleanup)
        on_redisson(servers)
        on_redis_lock(servers)
