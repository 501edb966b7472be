"""``dynafast serve`` and ``init``: collect the settings, and run a node or create a cluster with them."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from dynafast.cli.main import Exit
from dynafast.cli.server_imports import importing_a_server
from dynafast.config import OPTIONS, Settings, default_of, load
from dynafast.errors import RefusedError

_config_option = click.option(
    "--config", metavar="FILE.toml", type=click.Path(path_type=Path), help="TOML file with settings."
)


def _setting_options(command: Callable[..., None]) -> Callable[..., None]:
    """Give *command* an option for each setting."""
    for name, (_, form, meaning, _) in reversed(OPTIONS.items()):
        shape: dict[str, Any] = {"metavar": form, "multiple": name == "join"}
        if form == "yes|no":
            shape = {"is_flag": True, "default": None}
        elif form == "DIR":
            shape["shell_complete"] = click.Path(file_okay=False).shell_complete
        flag = f"--{name.replace('_', '-')}"
        command = click.option(flag, name, help=f"{meaning} Default: {default_of(name)}.", **shape)(command)
    return command


@click.command()
@_setting_options
@_config_option
def serve(*, config: Path | None, **flags: str | tuple[str, ...] | bool | None) -> None:
    """Run a node, or several with --workers, until SIGTERM.

    With a new directory, the node joins a cluster with --join. Without that, it creates one if it listens on loopback.
    Elsewhere, run dynafast init first. The directory remembers the cluster, so a restart needs no --join, unless all
    nodes have new addresses: then --join says where to find one of them.

    Each setting comes from the first of these that has it: the flag, an environment variable (DYNAFAST_ZONE for
    --zone), the file of --config, the default.
    """
    settings = load(flags, environ=os.environ, file=config)
    try:
        _serve(settings)
    except RefusedError as error:
        from dynafast.net.removed import idle, is_permanent  # here: as in `_serve`

        if settings.node.if_removed == "fail" or not is_permanent(error, settings):
            raise
        if settings.node.if_removed == "halt":
            click.echo(f"dynafast: removed: {error}", err=True)
            raise click.exceptions.Exit(Exit.REMOVED) from None
        idle(settings, str(error))


def _serve(settings: Settings) -> None:
    if settings.node.workers is not None:
        with importing_a_server():
            from dynafast.net.workers import supervise  # here: --help and a bad setting need not wait for trio

        supervise(settings)
        return
    with importing_a_server():
        from dynafast.net.roster import refuse_workers_folder
        from dynafast.net.server import run  # here: nor need they wait for RocksDB

    refuse_workers_folder(settings.node.data)
    run(settings)


@click.command()
@_setting_options
@_config_option
def init(*, config: Path | None, **flags: str | tuple[str, ...] | bool | None) -> None:
    """Create a cluster in an empty data directory, and exit.

    Run it once, on one node, with that node's settings for serve. A cluster that other machines can reach is
    created only in this way, so a node whose disk is not mounted cannot. It refuses if a node of --join responds.
    """
    settings = load(flags, environ=os.environ, file=config)
    with importing_a_server():
        from dynafast.net.creation import initialise  # here: --help and a bad setting need not wait for RocksDB

    click.echo(f"created cluster {initialise(settings).hex()}")
