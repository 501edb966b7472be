"""A connection of a Redis client to the port of ``--resp``, in virtual time."""

import re
from collections.abc import Sequence

from dynafast._ext.sim.wires import End
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.network import REDIS_CLIENTS, Owner
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Script, Sleep

TIMEOUT_NS = 5 * SECOND
PATIENT_NS = 8 * SECOND  # a client with this timeout outlasts that of the nodes
POLL_NS = 5 * MS

REPLY = re.compile(rb"^(?:[-+:]|\$-|\$\d+\r\n).*\r\n", re.MULTILINE)
UNKNOWN = (b"-UNCERTAIN", b"-TIMEOUT")


def encoded(words: Sequence[bytes]) -> bytes:
    """Return a command as a client sends it."""
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


class RedisConnection(Owner):
    """Sends one command or pipeline at a time to a machine. Replies must be single values without line breaks."""

    def __init__(self, host: Host, timeout_ns: int = TIMEOUT_NS) -> None:
        self.timeout_ns = timeout_ns
        self.place = REDIS_CLIENTS
        self.is_open = True
        self._world, self._network = host.world, host.network
        self._end: End | None = None
        self._input = b""
        self._network.connect(self, host.name, host.listening, self._opened)

    def command(self, *words: bytes) -> Script[bytes | None]:
        """Return the reply to a command. After a timeout or the end of the connection, return None."""
        replies = yield from self.pipeline([words])
        return None if replies is None else replies[0]

    def pipeline(self, commands: Sequence[Sequence[bytes]]) -> Script[list[bytes] | None]:
        """Send several commands at once, and return their replies, or None as `command` does."""
        request = b"".join(map(encoded, commands))
        deadline_ns = self._world.now + self.timeout_ns
        self._input = b""
        while self.is_open and self._world.now < deadline_ns:
            if request and self._end is not None:
                self._network.send(self._end, request)
                request = b""
            yield Sleep(POLL_NS)
            if len(replies := REPLY.findall(self._input)) == len(commands):
                return replies
        self.close()
        return None

    def close(self) -> None:
        """End the connection."""
        self.is_open = False
        if self._end is not None:
            self._network.close(self._end)

    def _opened(self, end: End | None) -> None:
        self._end = end
        if end is None or not self.is_open:
            self.close()

    def received(self, _end: End, data: bytes) -> None:
        """See `Owner`."""
        self._input += data

    def ended(self, _end: End) -> None:
        """See `Owner`."""
        self.is_open = False
