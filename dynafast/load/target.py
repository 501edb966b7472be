"""The target of a load: the nodes, their protocol, and the parts of each request that are always the same."""

import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from dynafast._ext.client.messages import hello
from dynafast._ext.codec import dumps, frame
from dynafast.client.counters.layout import GRACE_MS
from dynafast.errors import ConfigError
from dynafast.protocol.address import parse_address

Endpoint = tuple[str, int]  # a numeric host, and a port

_NATIVE = "dynafast._ext.load.native"
_READ_OPTIONS = ("r", "pr", "sloppy", "timeout")
_RANGE_OPTIONS = ("r", "pr", "timeout")
_WRITE_OPTIONS = ("w", "pw", "dw", "ttl", "sloppy", "timeout")


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The servers of a load.

    Attributes:
        codec: where the compiled codec of their protocol is, as ``MODULE:NAME``.
        nodes: the address of each server.
        greeting: what is sent first on each connection.
        get_tail, put_tail, replace_tail: the constant parts of a get, of a put, and of a put with a context.
        need: for Redis, the replicas that WAIT must report.
        owners: for each record, and for some new ones, the index of the node to ask, 2 bytes each; empty: any node.
        ca: with TLS, the certificate of the cluster's CA.
        client_options, window_s: for counters, the token and the quorums of the client, and the length of a window.
    """

    codec: str
    nodes: tuple[Endpoint, ...]
    greeting: bytes = b""
    get_tail: bytes = b""
    put_tail: bytes = b""
    replace_tail: bytes = b""
    need: int = 0
    owners: bytes = b""
    ca: Path | None = None
    client_options: Mapping[str, Any] = field(default_factory=dict)
    window_s: float | None = None


def resolve(address: str) -> Endpoint:
    """Look a host up, since the driver connects only to numeric addresses. Raises `ConfigError`."""
    host, port = parse_address(address)
    try:
        *_, found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
    except OSError as error:
        raise ConfigError(f"{address}: {error}") from error
    return str(found[0]), port


def greeting(cluster: bytes | None = None, token: str | None = None) -> bytes:
    """Return the HELLO of a client."""
    return frame(hello(cluster, token))


def ordinary_target(
    nodes: tuple[Endpoint, ...], options: Mapping[str, Any], *, overwrite: bool = True, ranges: bool = False
) -> Target:
    """Return the ordinary keys of dynafast nodes as a target.

    Args:
        nodes: their addresses.
        options: those of docs/reference/protocol.md. Each request gets the ones that apply to it.
        overwrite: whether a put without a context replaces all values of its key. Otherwise it adds a sibling.
        ranges: whether the load reads ranges, which take fewer options than gets.
    """
    writes = _only(options, _WRITE_OPTIONS)
    return Target(
        codec=f"{_NATIVE}:ORDINARY",
        nodes=nodes,
        greeting=greeting(),
        get_tail=dumps(_only(options, _RANGE_OPTIONS if ranges else _READ_OPTIONS) or None),
        put_tail=dumps(writes | {"overwrite": True} if overwrite else writes or None),
        replace_tail=dumps(writes or None),
    )


def atomic_target(nodes: tuple[Endpoint, ...], options: Mapping[str, Any], *, counters: bool = False) -> Target:
    """Return the atomic keys of dynafast nodes as a target. With *counters*, a write is an increment."""
    return Target(
        codec=f"{_NATIVE}:{'COUNTERS' if counters else 'ATOMIC'}",
        nodes=nodes,
        greeting=greeting(),
        get_tail=dumps("get") + dumps(None) + dumps(None) + dumps(_only(options, ("timeout",))),
        put_tail=dumps(_only(options, ("ttl", "timeout"))),
    )


def counter_target(nodes: tuple[Endpoint, ...], options: Mapping[str, Any], token: str | None) -> Target:
    """Return the counters of dynafast nodes as a target. Their windows expire within the option ``ttl``."""
    return Target(
        codec="dynafast.load.counting:CounterDriver",
        nodes=nodes,
        client_options=_only(options, ("r", "pr", "w", "pw", "dw", "sloppy")) | {"token": token},
        window_s=(options["ttl"] - GRACE_MS) // 2000 if "ttl" in options else None,
    )


def _only(options: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: options[name] for name in names if name in options}
