"""Resolves the host names of other nodes, so that a slow or dead name server does not split the cluster.

A lookup has its own time limit, apart from that of connecting. Each dial starts a new lookup, but uses the name's last
addresses if that is slow or fails. An outdated address does no harm, since a HELLO names the node that it is meant for.
"""

import socket
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address

import trio

from dynafast.net.threads import in_thread

LOOKUP_S = 30.0  # glibc's default with three name servers: two attempts of 5 s at each
REFRESH_S = 0.25  # how long to wait for a lookup if the name has addresses from an earlier one
THREADS_MAX = 64


@dataclass(slots=True)
class _Name:
    """The last addresses of a name, why it has none, and the end of the lookup that is in flight."""

    addresses: list[str] = field(default_factory=list)
    problem: str = "the name server does not respond"
    lookup: trio.Event | None = None


class Names:
    """Remembers the addresses of host names, and runs at most one lookup for each at a time."""

    def __init__(self) -> None:
        self._names: dict[str, _Name] = {}
        self._threads = trio.CapacityLimiter(THREADS_MAX)  # not trio's own limiter, which compaction needs too

    async def resolve(self, host: str) -> list[str]:
        """Return the IP addresses of *host*, at least one. Raises OSError."""
        with suppress(ValueError):
            return [str(ip_address(host))]
        name = self._names.setdefault(host, _Name())
        if name.lookup is None:
            name.lookup = trio.Event()
            trio.lowlevel.spawn_system_task(self._look_up, host, name, name.lookup)  # it outlives this call
        with trio.move_on_after(REFRESH_S if name.addresses else LOOKUP_S):
            await name.lookup.wait()
        if not name.addresses:
            raise OSError(f"cannot resolve {host}: {name.problem}")
        return name.addresses

    async def _look_up(self, host: str, name: _Name, done: trio.Event) -> None:
        look_up = partial(socket.getaddrinfo, host, None, type=socket.SOCK_STREAM)
        try:
            found = await in_thread(look_up, f"the lookup of {host}", self._threads)
        except (OSError, ValueError) as error:  # ValueError: the name is malformed
            name.problem = str(error)
            if isinstance(error, socket.gaierror) and error.errno == socket.EAI_NONAME:
                name.addresses = []  # the name was removed, and its address may be given to another machine
        else:
            name.addresses = list(dict.fromkeys(str(address[0]) for *_, address in found))
        finally:
            name.lookup = None
            done.set()
