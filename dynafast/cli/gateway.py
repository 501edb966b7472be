"""The processes of ``dynafast dynamodb``: one that serves, or a supervisor and its workers."""

import json
import tempfile
from pathlib import Path
from typing import NamedTuple, Self

from dynafast.cli.http import announce
from dynafast.dynamodb.serving.gateway import Gateway
from dynafast.dynamodb.serving.metrics import Metrics
from dynafast.dynamodb.serving.server import serve
from dynafast.http.listener import Listener
from dynafast.net.logs import configure_logging
from dynafast.net.signals import ignore_early
from dynafast.protocol.address import parse_address


class Settings(NamedTuple):
    """What one process of the gateway needs. A worker reads it from its pipe, which keeps the token out of ``ps``."""

    at: tuple[str, ...]
    listen: str
    ca: Path | None
    certs: Path | None
    trusted: bool
    token: str | None
    provided: list[str]
    zone: str | None
    workers: int
    worker: int = 0
    metrics_file: int = -1

    @classmethod
    def from_json(cls, line: str) -> Self:
        """Return the settings that the supervisor has sent."""
        at, listen, ca, certs, *rest = json.loads(line)
        return cls(at, listen, ca and Path(ca), certs and Path(certs), *rest)


def run(listener: Listener, settings: Settings) -> None:
    """Serve until SIGTERM or Ctrl-C. With several workers, *listener* only reserves their port."""
    if settings.workers == 1:
        _serve(listener, settings)
        return
    import trio  # here: it would take memory in every worker

    from dynafast.net.supervisor import COMMAND, Supervisor, Worker

    ignore_early(settings.certs)
    with tempfile.TemporaryFile() as metrics:
        each = [settings._replace(worker=number, metrics_file=metrics.fileno()) for number in range(settings.workers)]
        workers = [Worker(name=f"gateway-{one.worker}", settings=json.dumps(one, default=str)) for one in each]
        supervisor = Supervisor(workers, settings.certs, command=(*COMMAND, "--gateway"), files=[metrics.fileno()])
        trio.run(supervisor.run)
    if supervisor.error is not None:
        raise supervisor.error


def run_worker(settings: Settings) -> None:
    """Serve the supervisor's port beside the other workers."""
    configure_logging()
    listen = parse_address(settings.listen)
    with Listener(listen, ca=settings.ca, certs=settings.certs, trusted=settings.trusted, shared=True) as listener:
        _serve(listener, settings)


def _serve(listener: Listener, settings: Settings) -> None:
    is_first = settings.worker == 0
    gateway = Gateway(settings.at, settings.ca, settings.token, settings.provided, settings.zone, has_duties=is_first)
    serve(listener, gateway, Metrics(settings.metrics_file, settings.worker, settings.workers), announce)
