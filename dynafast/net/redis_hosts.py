"""Works out which host a node names to Sentinel clients for one of its Redis ports."""

from contextlib import suppress
from ipaddress import ip_address

import trio

from dynafast.net.names import Names

LOOKUP_S = 5.0


async def redis_host(names: Names, *, given: str, bound: str, advertised: str, peers_bound: str) -> str:
    """Return a host at which the port listens; empty if only a client's own connection can tell.

    The advertised host is preferred wherever it leads to the port, since a certificate or a NAT may depend on it.

    Args:
        names: resolves the advertised host.
        given: the host in the port's setting.
        bound: the IP address to which the port is bound.
        advertised: the host of the node's address.
        peers_bound: the IP address to which ``--listen`` is bound.
    """
    if bound == peers_bound or given == advertised:
        return advertised
    if ip_address(bound).is_unspecified:
        lacks_ipv6 = ":" in advertised and ":" not in bound
        return "" if lacks_ipv6 else advertised
    with trio.move_on_after(LOOKUP_S), suppress(OSError):
        if bound in await names.resolve(advertised):
            return advertised
    return given
