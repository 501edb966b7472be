"""Connections on which bytes wait until they are delivered one by one. Each direction keeps its order, as in TCP."""

from collections import deque
from collections.abc import Callable

Receiver = Callable[[bytes], None]


def discard(_data: bytes) -> None:
    """Receive bytes at an end that was closed."""


class Wire:
    """One direction of a connection. It is listed in *busy*, under its name, while bytes wait on it."""

    __slots__ = ("_busy", "name", "queue", "receiver")

    def __init__(self, busy: dict[str, Wire], name: str, receiver: Receiver) -> None:
        self._busy = busy
        self.name = name
        self.receiver = receiver
        self.queue: deque[bytes] = deque()

    def send(self, data: bytes) -> None:
        """Queue bytes, unless the receiver has closed its end."""
        if self.receiver is not discard:
            self.queue.append(data)
            self._busy[self.name] = self

    def deliver(self) -> None:
        """Deliver the bytes that have waited longest."""
        data = self.queue.popleft()
        if not self.queue:
            del self._busy[self.name]
        self.receiver(data)

    def close(self) -> None:
        """Drop what waits, and all that is sent later."""
        self.receiver = discard
        if self.queue:
            self.queue.clear()
            del self._busy[self.name]

    def retire(self) -> None:
        """Free the name for a new connection. What still waits on ``A>0`` is then delivered by the step ``A>0.1``."""
        if self.queue:
            del self._busy[self.name]
            number = 1
            while f"{self.name}.{number}" in self._busy:
                number += 1
            self.name = f"{self.name}.{number}"
            self._busy[self.name] = self


class Channel:
    """A connection to a node."""

    def __init__(self, requests: Wire, responses: Wire) -> None:
        self.requests = requests
        self.responses = responses

    def flush(self) -> None:
        """Deliver in both directions until nothing waits."""
        while self.requests.queue or self.responses.queue:
            (self.requests if self.requests.queue else self.responses).deliver()

    def abandon(self) -> None:
        """Close the caller's end. The node does not notice, and the requests in flight can still reach it."""
        self.responses.close()
        self.requests.retire()
