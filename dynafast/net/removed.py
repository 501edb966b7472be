"""What ``dynafast serve`` does instead of serving once its node has left or was removed. See ``--if-removed``."""

import signal
import socket
from contextlib import nullcontext

import structlog
import trio

from dynafast.config import Settings
from dynafast.errors import RefusedError
from dynafast.net.health import serve_health
from dynafast.net.roster import Roster
from dynafast.net.server import listen_on

log = structlog.get_logger("dynafast")


def is_permanent(error: RefusedError, settings: Settings) -> bool:
    """Whether serving has ended with *error* because no node of the data directory is a member any more."""
    if settings.node.workers is None:
        return error.code == "removed"
    roster = Roster.load(settings.node.data)
    return roster is not None and bool(roster.members) and all(member.gone for member in roster.members.values())


def idle(settings: Settings, why: str) -> None:
    """Wait for SIGTERM or SIGINT. Meanwhile only probes get a response: the process is live, but not ready."""
    address = settings.node.health
    with nullcontext() if address is None else listen_on("health", address) as health:
        trio.run(_idle, health, why)


async def _idle(health: socket.socket | None, why: str) -> None:
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        log.error("node.idle", why=why)
        async with trio.open_nursery() as nursery:
            if health is not None:
                nursery.start_soon(serve_health, health, lambda: "removed from its cluster")
            await anext(signals)
            nursery.cancel_scope.cancel()
