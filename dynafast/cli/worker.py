"""``dynafast worker``: runs one node of ``serve --workers``. Only the supervisor (`dynafast.net.workers`) starts it.

The worker reads its settings as one line from stdin. The supervisor keeps that pipe open as long as it lives. When the
pipe closes, the supervisor has ended, in whatever way, and the worker ends too. On stdout the worker prints what every
node prints, and at its end why it has ended (`LEFT` or `FAILED`).
"""

import json
import os
import signal
import sys
import threading
import time

import click

from dynafast.cli.main import exit_status
from dynafast.config import Settings
from dynafast.errors import DynafastError, RefusedError, RequestError

GRACE_S = 20.0  # for a node to end in good order after its supervisor has died; it drains for at most 5 s of it


@click.command(hidden=True)
@click.argument("name")
@click.pass_context
def worker(ctx: click.Context, *, name: str) -> None:
    """Run the node NAME for serve --workers, which starts this command. Users do not need it."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a worker has no terminal, so this can only mean "reload"
    try:
        settings = Settings.from_json(sys.stdin.readline())
    except ValueError:
        raise click.UsageError("this command is internal: use dynafast serve --workers") from None
    threading.Thread(target=_end_with_supervisor, args=(sys.stdin.fileno(),), daemon=True).start()
    import structlog  # here, as in serve: --help need not wait for these imports

    from dynafast.net.server import run
    from dynafast.net.workers import FAILED, LEFT

    structlog.contextvars.bind_contextvars(worker=name)
    try:
        left = run(settings)
    except DynafastError as error:
        why = {
            "message": str(error),
            "code": error.code if isinstance(error, RequestError) else None,
            "refused": isinstance(error, RefusedError),
        }
        click.echo(f"{FAILED} {json.dumps(why)}")
        ctx.exit(exit_status(error))
    if left:
        click.echo(LEFT)


def _end_with_supervisor(pipe: int) -> None:
    """Wait until the supervisor has ended, then end this process: by SIGTERM, and by SIGKILL if that takes too long."""
    while os.read(pipe, 4096):
        pass
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(GRACE_S)
    os.kill(os.getpid(), signal.SIGKILL)
