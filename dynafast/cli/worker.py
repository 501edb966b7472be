"""``dynafast worker``: runs one worker of ``serve`` or ``dynamodb``. Only a supervisor starts it.

The worker reads its settings as one line from stdin. Each further line lists the warnings that a node is to show. The
supervisor keeps that pipe open as long as it lives. When the pipe closes, the supervisor has ended, in whatever way,
and the worker ends too. On stdout the worker prints what a node or gateway prints, and at its end why it has ended
(`LEFT` or `FAILED`).
"""

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from functools import partial

import click

from dynafast.cli.main import exit_status
from dynafast.cli.server_imports import importing_a_server
from dynafast.config import Settings
from dynafast.errors import DynafastError, RefusedError, RequestError, StoreError

GRACE_S = 20.0  # for a node to end in good order after its supervisor has died; it drains for at most 15 s of it


@click.command(hidden=True)
@click.argument("name")
@click.option("--gateway", is_flag=True, help="Run a worker of dynafast dynamodb.")
@click.pass_context
def worker(ctx: click.Context, *, name: str, gateway: bool) -> None:
    """Run the worker NAME for --workers, which starts this command. Users do not need it."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a worker has no terminal, so this can only mean "reload"
    warnings: list[str] = []
    try:
        line = sys.stdin.readline()
        run = _gateway(line) if gateway else partial(_run_node, Settings.from_json(line), warnings)
    except ValueError:
        raise click.UsageError("this command is internal: use dynafast serve --workers") from None
    threading.Thread(target=_follow_supervisor, args=(sys.stdin.fileno(), warnings), daemon=True).start()
    with importing_a_server():
        import structlog  # here, as in serve: --help need not wait for these imports

    structlog.contextvars.bind_contextvars(worker=name)
    try:
        run()
    except DynafastError as error:
        from dynafast.net.supervisor import FAILED

        why = {
            "message": str(error),
            "code": error.code if isinstance(error, RequestError) else None,
            "refused": isinstance(error, RefusedError),
            "store": isinstance(error, StoreError),
        }
        click.echo(f"{FAILED} {json.dumps(why)}")
        ctx.exit(exit_status(error))


def _gateway(line: str) -> Callable[[], None]:
    with importing_a_server():
        from dynafast.cli import gateway

    return partial(gateway.run_worker, gateway.Settings.from_json(line))


def _run_node(settings: Settings, warnings: list[str]) -> None:
    with importing_a_server():
        from dynafast.net.server import run
        from dynafast.net.supervisor_messages import Supervision
        from dynafast.net.workers import LEFT

    run(settings, Supervision(partial(click.echo, LEFT), warnings))


def _follow_supervisor(pipe: int, warnings: list[str]) -> None:
    """Update *warnings* until the supervisor ends. Then end this process: by SIGTERM, and if need be by SIGKILL."""
    with open(pipe, "rb", buffering=0, closefd=False) as lines:
        for line in lines:
            warnings[:] = json.loads(line)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(GRACE_S)
    os.kill(os.getpid(), signal.SIGKILL)
