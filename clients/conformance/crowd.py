"""Callers in several workers, and what became of each. All times are seconds on the system's clock."""

import time
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from processes import Process
from scene import pairs
from servers import PATIENCE_S

TICK_S = 0.05
# The limit Time: a wait ends this soon after its limit.
GRACE_S = 4.0
# On a busy machine, a worker gets up to this much more time for its waits for a core.
MOST_CORE_WAIT_S = 2.0
TICKS_OF_A_SAMPLE = 10


@dataclass
class Call:
    """One `call` of a worker. Its owner contains its name."""

    worker: Process = field(repr=False)
    name: str
    key: str
    options: dict[str, Any]
    times: dict[str, float] = field(default_factory=dict)  # of the lines that it has printed
    token: int = 0
    outcome: str = ""

    @property
    def wait_end(self) -> float:
        return self.times.get("held") or self.times["result"]

    @property
    def waited_s(self) -> float:
        return self.wait_end - self.times["asks"]


class Crowd:
    """Starts calls, and reads their lines. Until all have ended, nobody else may read from the workers."""

    def __init__(self, *workers: Process) -> None:
        self.workers = workers
        self.calls: list[Call] = []
        self.stalls: list[tuple[float, float]] = []  # when the harness woke up, and how late
        # when each worker was sampled, and for how long its threads had waited for a core until then
        self.core_waits: dict[Process, list[tuple[float, dict[str, float]]]] = {worker: [] for worker in workers}

    def call(self, worker: Process, key: str, work: int = 0, **options: Any) -> Call:
        number = len(self.calls)
        call = Call(worker, f"call{number}", key, {"work": work, **options})
        self.calls.append(call)
        worker.send(" ".join(["call", *pairs({"id": number, "name": call.name, "key": key, **call.options})]))
        return call

    def tick(self) -> None:
        due = time.time() + TICK_S
        time.sleep(TICK_S)
        self.stalls.append((time.time(), time.time() - due))
        for worker in self.workers:
            if len(self.stalls) % TICKS_OF_A_SAMPLE == 0:
                self.core_waits[worker].append((time.time(), worker.core_waits_s()))
            while not worker.lines.empty():
                number, at_ms, event, *rest = worker.read("call").split()
                call = self.calls[int(number)]
                call.times[event] = int(at_ms) / 1000
                if event == "held":
                    call.token = int(rest[0])
                elif event == "result":
                    call.outcome = " ".join(rest)

    def pause(self, length_s: float) -> None:
        for _ in range(round(length_s / TICK_S)):
            self.tick()

    def expect(self, event: str, *calls: Call) -> None:
        end = time.time() + 2 * PATIENCE_S
        while missing := [call for call in calls if event not in call.times]:
            assert time.time() < end, f"{len(missing)} calls have not printed `{event}`, such as {missing[0]}"
            self.tick()

    def finish(self) -> None:
        self.expect("result", *self.calls)

    def is_late(self, call: Call, limit_s: float) -> bool:
        excess_s = call.waited_s - limit_s - GRACE_S
        return excess_s > 0 and excess_s > self.time_without_core_s(call)

    def time_without_core_s(self, call: Call) -> float:
        """All threads count, because in Python one that waits for a core can hold up the others."""
        start, end = call.times["asks"], call.wait_end
        of_harness = sum(late for at, late in self.stalls if start < at and at - late < end)
        samples = [waits for at, waits in self.core_waits[call.worker] if start < at < end]
        of_worker = sum(new[thread] - old.get(thread, 0) for old, new in pairwise(samples) for thread in new)
        return max(of_harness, min(of_worker, MOST_CORE_WAIT_S))
