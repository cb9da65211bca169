"""The client's state for its edge. client/failover/edge.go explains the rules."""

import time
from contextlib import closing

from ._headers import USER_AGENT
from ._io import IO, Attempt, Node

# The timeout of a call's first attempt on the edge, in seconds.
EDGE_WAIT = 1.0

# The timeout of a probe, in seconds. After a failed probe, calls skip the edge for _COOLDOWN_FACTOR times the probe's duration.
_PROBE_TIMEOUT, _COOLDOWN_FACTOR = 0.25, 10


class Edge:
    """A read-only node that receives queries before the cluster does. There is no lock, so two threads may occasionally probe at once."""

    def __init__(self, node: Node, key: str | None) -> None:
        self.node = node
        self.key = key
        # Whether the last probe got no response.
        self.is_down = False
        # The earliest time of the next probe. It is in the future while a probe runs.
        self._next_probe = 0.0

    def __reduce__(self) -> tuple[type["Edge"], tuple[Node, str | None]]:
        """Do not pickle the probe state, because the copy may run on a machine with a different clock."""
        return Edge, (self.node, self.key)

    async def probe(self, io: IO, deadline: float) -> None:
        """Tests whether the edge responds at all, unless the next probe is not due yet. A query timeout does not show that, because the
        query may just be slow.
        """
        start = time.monotonic()
        limit = min(_PROBE_TIMEOUT, (deadline - start) / 4)
        if limit <= 0 or start < self._next_probe:
            return
        self._next_probe = start + limit

        try:
            with closing(await io.post(Attempt(self.node, "/healthz", {"user-agent": USER_AGENT}, b"{}", start + limit))) as response:
                await response.read_all()
                # Only a proxy returns a 5xx status here, which means that the edge behind it is down.
                self.is_down = response.status >= 500
        except io.failures:
            self.is_down = True

        end = time.monotonic()
        self._next_probe = end + _COOLDOWN_FACTOR * min(end - start, limit) if self.is_down else 0.0
