"""What the commands that serve HTTP share: their options, and the message for a missing extra."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from dynafast.cli.addresses import at_option
from dynafast.cli.main import Exit
from dynafast.protocol.address import Address, parse_address


def _listen(_ctx: click.Context, _param: click.Parameter, address: str) -> Address:
    return parse_address(address, setting="--listen", port_min=0)


def server_options[Function: Callable[..., object]](listen: str) -> Callable[[Function], Function]:
    """Give a command the options that say where the cluster is, where to listen (*listen*), and who gets in."""
    options = [
        at_option,
        click.option(
            "--listen",
            metavar="HOST:PORT",
            default=listen,
            show_default=True,
            callback=_listen,
            help="Address to listen on; port 0: any free port.",
        ),
        click.option(
            "--ca",
            metavar="FILE",
            type=click.Path(path_type=Path),
            envvar="DYNAFAST_CA",
            help="With TLS: the CA's authority.crt. Requests then need a token. DYNAFAST_CA also sets it.",
        ),
        click.option(
            "--certs",
            metavar="DIR",
            type=click.Path(path_type=Path),
            help="Serve HTTPS with this certificate directory, from dynafast certs node --web.",
        ),
        click.option(
            "--trusted-network",
            is_flag=True,
            help="Without TLS: let anyone who reaches this server read and write all data.",
        ),
    ]

    def decorate(command: Function) -> Function:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


@contextmanager
def needing(packages: str) -> Iterator[None]:
    """End the command with advice to install *packages* if an import in the block finds one missing."""
    try:
        yield
    except ModuleNotFoundError as error:
        if error.name is None or error.name.startswith("dynafast"):
            raise
        ctx = click.get_current_context()
        click.echo(f"{ctx.command_path} needs packages that are not installed: pip install {packages}", err=True)
        ctx.exit(Exit.USAGE)


def announce(url: str) -> None:
    """Tell whoever started the server that it accepts requests."""
    click.echo(f"ready {url}")
