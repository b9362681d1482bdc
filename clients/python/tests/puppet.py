"""The puppet of clients/rules. It runs `Locks`, whose steps `AsyncLocks` shares, with a fake class of connections."""

import logging
import os
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import fake_clock
import redis
from redis.connection import DefaultParser

from redislock import Hold, LockLost, Locks
from redislock._system._background import Wakeup

parse_error: Callable[[str], Exception] = DefaultParser.parse_error
events: list[str] = []
wires: list[Wire] = []


def say(*words: object) -> None:
    events.append(" ".join(map(str, [fake_clock.milliseconds, *words])))


class Log(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        say("log", record.getMessage())


class Wire(redis.Connection):
    is_deaf = False

    def connect(self) -> None:
        self.number = len(wires)
        self.replies: deque[object] = deque()
        self.channel = b""
        wires.append(self)

    def disconnect(self, *_: object, **__: object) -> None:
        if self in wires:
            self.channel = b""
            say("closed", self.number)

    def send_command(self, *words: Any, **_: object) -> None:
        texts = [word.decode() if isinstance(word, bytes) else str(word) for word in words]
        if texts[0].startswith("LOCK."):
            say("send", self.number, *texts)
        elif texts[0].upper() != "SUBSCRIBE":
            self.replies.append(b"PONG")
        elif self.is_deaf:
            self.reply("NOPERM this user may not use the channel")
        else:
            self.channel = words[1]
            self.replies.append([b"subscribe", self.channel, 1])

    def can_read(self, timeout: float = 0) -> bool:
        return fake_clock.sleep(timeout, lambda: bool(self.replies))

    def read_response(self, *_: object, **__: object) -> object:
        reply = self.replies.popleft()
        if isinstance(reply, Exception):
            raise reply
        return reply

    def reply(self, text: str) -> None:
        if text == "nil":
            self.replies.append(None)
        else:
            self.replies.append(int(text) if text.isdigit() else parse_error(text))


class Puppet:
    locks: Locks
    hold: Hold
    caller: fake_clock.Thread

    def obey(self, order: str, first: str = "", *rest: str) -> None:
        match order:
            case "open":
                Wire.is_deaf = first == "deaf"
                self.locks = Locks(redis.Redis(connection_pool=redis.ConnectionPool(connection_class=Wire)))
            case "ask":
                self.caller = start(lambda: self.ask([first, *rest]))
            case "cancel":
                self.caller.interrupt()
            case "release":
                start(self.release)
            case "close":
                start(self.locks.close)
            case "reply":
                wires[int(first)].reply(" ".join(rest))
            case "break":
                wires[int(first)].replies.append(redis.ConnectionError("Connection closed by server."))
            case "notify":
                notify(first.encode(), rest[0].encode())
            case "jump":
                return fake_clock.jump(int(first))
        return fake_clock.advance(int(first) if order == "advance" else 0, lambda: bool(events))

    def ask(self, fields: list[str]) -> None:
        options: dict[str, Any] = {name: int(value) / 1000 for name, value in (each.split("=") for each in fields)}
        try:
            self.hold = self.locks.acquire("seat:42", **options)
        except (Exception, fake_clock.Interrupt) as error:
            return say("failed", type(error).__name__, error)
        say("granted", self.hold.token)
        self.hold.wait_lost()
        try:
            self.hold.check()
        except LockLost as error:
            if "was lost" in str(error):
                say("lost")

    def release(self) -> None:
        try:
            self.hold.release()
            say("released ok")
        except LockLost:
            say("released lost")
        except Exception as error:
            say("released error", error)


def start(job: Callable[[], None]) -> fake_clock.Thread:
    thread = fake_clock.Thread(target=job, daemon=True)
    thread.start()
    return thread


def notify(channel: bytes, owner: bytes) -> None:
    for wire in wires:
        if wire.channel == channel:
            wire.replies.append([b"message", channel, owner])


def await_wakeup(wakeup: Wakeup, timeout: float) -> bool:
    fake_clock.sleep(timeout, lambda: not wakeup._asleep.locked())
    return wakeup._asleep.acquire(blocking=False)


def main() -> None:
    logging.getLogger("redislock").addHandler(Log(logging.WARNING))
    puppet = Puppet()
    with (
        patch.object(time, "clock_gettime", fake_clock.now),
        patch.object(time, "sleep", fake_clock.sleep),
        patch.object(threading, "Thread", fake_clock.Thread),
        patch.object(threading, "main_thread", threading.current_thread),  # Only that thread is interrupted.
        patch.object(Wakeup, "wait", await_wakeup),
    ):
        for line in sys.stdin:
            puppet.obey(*line.split())
            say("done")
            print("\n".join(events), flush=True)
            events.clear()
    os._exit(0)  # The package's hook for the exit would wait for threads that get no turn.


if __name__ == "__main__":
    main()
