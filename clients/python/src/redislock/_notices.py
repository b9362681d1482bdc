"""Listens for the messages of NOTIFY."""

import threading
import time
from collections.abc import Callable
from typing import Any

import redis

from ._lane import IDLE_TIME
from ._owners import new_owner
from ._servers import REPLY_TIMEOUT, Address, Servers

RECONNECT_PAUSE = 0.025
REFUSED_PAUSE = 10.0

Wake = Callable[[], None]


class Notices:
    """Wakes requests when they should ask again. It has one subscription for each master that is in use."""

    def __init__(self, servers: Servers) -> None:
        self.channel = new_owner("grants")
        self.refused = False  # the server does not accept NOTIFY
        self._servers = servers
        self._mutex = threading.Lock()
        self._owners: dict[bytes, dict[Wake, Address]] = {}
        self._subscribed: dict[Address, bool] = {}  # an entry for each thread

    def join(self, owner: bytes, wake: Wake, address: Address) -> None:
        """Registers a request before it is sent, because a message can overtake the reply."""
        with self._mutex:
            self._owners.setdefault(owner, {})[wake] = address

    def leave(self, owner: bytes, wake: Wake) -> None:
        with self._mutex:
            requests = self._owners.get(owner, {})
            requests.pop(wake, None)
            if not requests:
                self._owners.pop(owner, None)

    def listen(self, address: Address) -> bool:
        """Subscribes in the background if necessary, and tells whether messages arrive already."""
        with self._mutex:
            if self.refused:
                return False
            if address not in self._subscribed:
                threading.Thread(target=self._run, args=[address], name="redislock", daemon=True).start()
            return self._subscribed.setdefault(address, False)

    def _run(self, address: Address) -> None:
        while self._is_needed(address):
            try:
                self._subscribe(address)
            except (redis.ResponseError, redis.AuthenticationError):
                time.sleep(REFUSED_PAUSE)
            except Exception:  # A credential provider can raise anything.
                time.sleep(RECONNECT_PAUSE)
            else:
                return

    def _is_needed(self, address: Address) -> bool:
        """After the answer False, the thread must end."""
        with self._mutex:
            if not self.refused and any(address in requests.values() for requests in self._owners.values()):
                return True
            del self._subscribed[address]
            return False

    def _subscribe(self, address: Address) -> None:
        connection = self._servers.connection(address, REPLY_TIMEOUT)
        try:
            while True:
                # A repeated SUBSCRIBE finds a dead connection, and needs no permission for PING.
                connection.send_command("SUBSCRIBE", self.channel)
                self._receive(connection)
                self._set_subscribed(address, True)
                while connection.can_read(IDLE_TIME):
                    self._receive(connection)
                if not self._is_needed(address):
                    return
        except Exception:
            self._set_subscribed(address, False)
            raise
        finally:
            connection.disconnect()

    def _receive(self, connection: Any) -> None:
        kind, _, owner = connection.read_response()
        if kind == b"message":
            with self._mutex:
                requests = list(self._owners.get(owner, ()))
            for wake in requests:
                wake()

    def _set_subscribed(self, address: Address, subscribed: bool) -> None:
        """Wakes everybody after a change, because messages may be missing, or the master may be another one."""
        with self._mutex:
            if self._subscribed[address] == subscribed:
                return
            self._subscribed[address] = subscribed
            everybody = [wake for requests in self._owners.values() for wake in requests]
        for wake in everybody:
            wake()
