"""Connects to another node, with TLS if this node has certificates. May not: send a request."""

import errno
import os
from contextlib import suppress
from functools import partial

import trio

from dynafast.net.credentials import ReloadableCredentials
from dynafast.net.names import Names
from dynafast.protocol.address import RELAY_VARIABLE, Address
from dynafast.security.tls import Tls, shake_hands

RECEIVE_SIZE = 64 * 1024


async def connect(
    address: Address, keys: ReloadableCredentials | None, names: Names, silence_s: float
) -> tuple[trio.SocketStream, Tls | None]:
    """Return an open connection to a node, and its TLS; None: it is plain.

    *silence_s* limits each round trip, not their sum, and does not include the lookup of a host name.
    While a cluster changes to TLS, the connection to a node that has no certificate yet is plain.

    Raises:
        OSError: the node was not reached, or it is none of this cluster. The message says why.
    """
    hosts = await names.resolve(address.host)
    stream = await _open(hosts, address.port, silence_s)
    if keys is None:
        return stream, None
    tls = keys.dial()
    try:
        await shake_hands(tls, stream.send_all, partial(receive, stream, silence_s))
    except (OSError, trio.BrokenResourceError) as error:
        await trio.aclose_forcefully(stream)
        if isinstance(error, TimeoutError):
            raise TimeoutError(f"TLS handshake: {error}") from error
        if not keys.trusted:
            raise OSError(f"{address} and this node do not agree on TLS: {error}") from error
        return await _open(hosts, address.port, silence_s), None
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return stream, tls


async def receive(stream: trio.SocketStream, silence_s: float) -> bytes:
    """Return the next bytes of *stream*; none at its end. Raises OSError, also if none arrive within *silence_s*."""
    try:
        with trio.move_on_after(silence_s):
            return bytes(await stream.receive_some(RECEIVE_SIZE))
    except trio.BrokenResourceError as error:
        raise OSError(str(error)) from error
    raise TimeoutError(f"no response within {silence_s:g} s")


async def _open(hosts: list[str], port: int, silence_s: float) -> trio.SocketStream:
    """Connect to the first of the IP addresses *hosts* that accepts."""
    problems = []
    for host in hosts:
        try:
            with trio.move_on_after(silence_s):
                return await _dial(host, port)
            problem = f"no response within {silence_s:g} s"
        except OSError as error:
            problem = _cause(error)
        problems.append(f"{Address(host, port)}: {problem}")
    raise OSError("cannot connect to " + ", ".join(sorted(problems)))


async def _dial(host: str, port: int) -> trio.SocketStream:
    """Connect directly, or in a test cluster with network faults through its relay (`dynafast.testing.relay`)."""
    if RELAY_VARIABLE not in os.environ:
        return await trio.open_tcp_stream(host, port)
    relay_port, place = os.environ[RELAY_VARIABLE].split()
    stream = await trio.open_tcp_stream("127.0.0.1", int(relay_port))
    try:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(f"{place} {host} {port}\n".encode())
            if await stream.receive_some(1):
                return stream
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    await trio.aclose_forcefully(stream)
    raise ConnectionRefusedError(os.strerror(errno.ECONNREFUSED))


def _cause(error: OSError) -> str:
    """Return the system's reason for a failed connection. trio's own message says only that all attempts failed."""
    cause = error.__cause__
    if isinstance(cause, ExceptionGroup):
        cause = cause.exceptions[0]
    return os.strerror(cause.errno) if isinstance(cause, OSError) and cause.errno else str(error)
