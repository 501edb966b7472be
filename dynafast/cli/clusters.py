"""Decides which cluster a command acts on if ``--at`` or ``--to`` is repeated.

The last value names the cluster, so that a user can override the address that a wrapper script passes. An earlier
address is used only if it belongs to the same cluster. While the last one is down, the proof of that is that the
earlier node lists it as a member, or else as a former member.
"""

import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, SimpleQueue
from typing import NamedTuple

from dynafast import Client
from dynafast.cli.output import warn
from dynafast.client.secure import SCHEME
from dynafast.errors import DynafastError, NotReachedError, RequestTimeoutError
from dynafast.protocol import all_nodes
from dynafast.protocol.address import Address, parse_address

STRAGGLER_S = 0.5


class _Response(NamedTuple):
    """What a node says of its cluster.

    Attributes:
        cluster: its id.
        is_named: the last value has the address of a member.
        was_named: it has that of a former member. This counts last, since another cluster may have the address now.
    """

    cluster: bytes
    is_named: bool
    was_named: bool


_Responses = dict[str, _Response | DynafastError]


def choose_nodes(
    option: str,
    earlier: Sequence[str],
    last: Sequence[str],
    connect: Callable[[str], Client],
    timeout: float,
) -> list[str]:
    """Return the addresses to use, beginning with those that respond. Warn of the others.

    Args:
        option: its name, for messages.
        earlier: the addresses in its earlier values.
        last: those in its last value.
        connect: returns a client of one address.
        timeout: how long to wait for a response, in seconds.

    Raises:
        NotReachedError: *last* is down, and no cluster lists it as a present or former member.
    """
    responses = _survey(earlier, last, connect, timeout)
    up = {address: found for address, found in responses.items() if isinstance(found, _Response)}
    clusters = {up[address].cluster for address in last if address in up}
    clusters = clusters or {found.cluster for found in up.values() if found.is_named}
    if not clusters:
        if not up or not all(_is_down(responses[address]) for address in last):
            raise next(error for error in responses.values() if isinstance(error, DynafastError))
        clusters = {found.cluster for found in up.values() if found.was_named}
    if not clusters:
        doubt = f"the last {option}, {','.join(last)}, does not respond, and is no member according to {','.join(up)}"
        raise NotReachedError(f"{doubt}. Nothing was done. For nodes of one cluster, use commas in one {option}")
    chosen = []
    for address, found in responses.items():
        if isinstance(found, DynafastError):
            warn(f"{address} does not respond" if _is_down(found) else f"an address of {option} is left out: {found}")
        elif found.cluster in clusters:  # if there are several, the client refuses them
            chosen.append(address)
        else:
            warn(f"{address} is left out: it belongs to another cluster than the last {option}")
    # A slow node may yet turn out to be in another cluster. The client notices that only if it has its address.
    return chosen + [address for address in last if address not in up]


def _is_down(response: _Response | DynafastError) -> bool:
    return isinstance(response, NotReachedError | RequestTimeoutError)


def _survey(
    earlier: Sequence[str], last: Sequence[str], connect: Callable[[str], Client], timeout: float
) -> _Responses:
    """Ask all addresses at once. When one has shown which cluster is meant, the others get `STRAGGLER_S` more."""
    arrivals = SimpleQueue[tuple[str, _Response | DynafastError]]()

    def ask(address: str) -> None:
        try:
            with connect(address) as client:
                ring = client.ring(at=address)
                is_named = address in last or _overlap(last, [node["address"] for node in all_nodes(ring)])
                was_named = not is_named and _overlap(last, _former_addresses(client, address))
            arrivals.put((address, _Response(ring["cluster"], is_named, was_named)))
        except DynafastError as error:
            arrivals.put((address, error))

    responses: _Responses = {one: NotReachedError(f"{one} did not respond in time") for one in (*last, *earlier)}
    for address in responses:
        threading.Thread(target=ask, args=(address,), daemon=True).start()
    deadline = time.monotonic() + timeout + STRAGGLER_S
    with suppress(Empty):
        for _ in responses:
            address, found = arrivals.get(timeout=max(0.0, deadline - time.monotonic()))
            responses[address] = found
            if isinstance(found, _Response) and found.is_named:
                deadline = min(deadline, time.monotonic() + STRAGGLER_S)
    return responses


def _former_addresses(client: Client, address: str) -> list[str]:
    """Return the addresses of a cluster's former members."""
    with suppress(DynafastError):
        return list(client.status(at=address)["former_addresses"])
    return []


def _overlap(given: Sequence[str], members: Sequence[str]) -> bool:
    """Whether two lists have an address in common, perhaps once by name and once by number."""
    ours, theirs = ({parse_address(text.removeprefix(SCHEME)) for text in texts} for texts in (given, members))
    return bool(ours & theirs or _resolved(ours) & _resolved(theirs))


def _resolved(addresses: set[Address]) -> set[object]:
    found: set[object] = set()
    for host, port in addresses:
        with suppress(OSError, UnicodeError):
            found.update(where for *_, where in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
    return found
