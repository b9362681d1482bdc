"""What all locks of a client share within one process."""

import os
from typing import Literal

from ._lane import Lane
from ._notices import Notices
from ._servers import Address, Client, Cluster, servers_of

Purpose = Literal["wait", "hold", "guard"]


class Link:
    """The connections and threads of a client."""

    def __init__(self, client: Client) -> None:
        self.servers = servers_of(client)
        self.notices = Notices(self.servers)
        # In a cluster, the message of a grant would need a channel in the slot of its key.
        self.hears_grants = not isinstance(self.servers, Cluster)
        self.reached = False  # a server has answered at least once
        self._pid = os.getpid()
        self._lanes: dict[tuple[Address, Purpose], Lane] = {}

    @property
    def inherited(self) -> bool:
        """Whether the link belongs to the process from which this one was forked."""
        return self._pid != os.getpid()

    def lane(self, key: bytes, purpose: Purpose) -> Lane:
        """Lanes are separate, so that neither waiters nor a silent master delay the extension of other leases."""
        name = self.servers.address(key), purpose
        return self._lanes.get(name) or self._lanes.setdefault(name, Lane())
