"""``dynafast certs``: creates a CA, and issues certificates for nodes and tokens for clients."""

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from dynafast.cli.addresses import all_addresses, check_nodes
from dynafast.cli.durations import Duration
from dynafast.cli.main import CommandGroup
from dynafast.cli.options import connection_options, open_client
from dynafast.cli.output import note, print_table, warn
from dynafast.client.secure import SCHEME
from dynafast.errors import ConfigError
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, DAYS_MAX, NODE_DAYS, OLD, RETIRED, TOKEN_DAYS, Authority
from dynafast.security.certificates import WITHDRAWN
from dynafast.text.advice import Blank, command_line

LEVELS = [level.name.lower() for level in Level if level is not Level.NONE]

_folder = click.option(
    "--from",
    "folder",
    metavar="DIR",
    type=click.Path(path_type=Path),
    envvar="DYNAFAST_AUTHORITY",
    callback=lambda _ctx, _param, path: path and Path(os.path.expanduser(path)),
    default=Path("keys"),
    show_default=True,
    help="The CA directory, from dynafast certs create. Also set by DYNAFAST_AUTHORITY.",
)


def _days(default: int) -> Callable[[Callable[..., None]], Callable[..., None]]:
    return click.option(
        "--days",
        metavar="DAYS|DURATION",
        type=Duration("d", click.FloatRange(0, DAYS_MAX, min_open=True)),
        default=default,
        show_default=True,
        help=f"How long it is valid, at most {DAYS_MAX} days.",
    )


@click.group(cls=CommandGroup)
def certs() -> None:
    """Issue TLS certificates for nodes and tokens for clients.

    With certificates, all traffic is encrypted and a client can do only what its token allows.
    """


@certs.command()
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path))
def create(directory: Path) -> None:
    """Create the certificate authority (CA) of a new cluster in DIR.

    Keep DIR secret and back it up: anyone who has it can issue certificates and tokens.
    """
    Authority.create(directory)
    issue = command_line("dynafast", "certs", "node", Blank("NAME"), "--from", directory)
    click.echo(f"Created a CA in {directory}. Next: {issue}")


@certs.command()
@click.argument("name")
@click.option(
    "--host",
    "hosts",
    metavar="HOST",
    multiple=True,
    callback=all_addresses,
    help="A name or IP address by which Redis clients and browsers reach the node; repeatable.",
)
@click.option(
    "--web/--no-web",
    default=None,
    help="For dynafast web, not for a node: the certificate grants no access. Default: as NAME's last certificate.",
)
@_days(NODE_DAYS)
@_folder
def node(name: str, hosts: tuple[str, ...], web: bool | None, days: float, folder: Path) -> None:  # noqa: FBT001
    """Issue a certificate for the node NAME, and print the directory to copy to it."""
    authority = Authority(folder)
    if web is None and authority.last_was_for_web(name):
        note(f"dynafast: like the last one for {name}, this certificate grants no access. For a node, pass --no-web")
    click.echo(authority.node(name, hosts, days=days, serves_web=web))


@certs.command()
@click.argument("name")
@click.option("--may", type=click.Choice(LEVELS), required=True, help="Access level; each includes the ones before.")
@click.option("--prefix", help="Restrict the token to keys with this prefix.")
@_days(TOKEN_DAYS)
@_folder
def token(name: str, may: str, prefix: str | None, days: float, folder: Path) -> None:
    """Print a new token for the client NAME. It is a secret: it is printed once and stored nowhere."""
    authority = Authority(folder)
    level = Level[may.upper()]
    gains_rights = authority.token_gains_rights(name, level, prefix)
    click.echo(authority.token(name, level, prefix=prefix, days=days))
    if gains_rights:
        warn(f"this token has more rights than the last one for {name}. Compare them: {_listing(folder)}")


@certs.command()
@click.argument("name")
@_folder
@click.option(
    "--at",
    metavar="tls://HOST:PORT",
    multiple=True,
    callback=all_addresses,
    help="A node of the cluster, which tells all members. For several, use commas.",
)
@connection_options()
def revoke(name: str, folder: Path, at: tuple[str, ...], timeout: float) -> None:
    """Revoke all certificates and tokens issued to NAME.

    To revoke a single one, pass its id, or the token itself. With --at, this takes effect on all members. If some do
    not confirm it, they are named, and the exit status is 4. The CA directory serves in place of --ca and --token.
    """
    authority = Authority(folder)
    check_nodes("--at", at)
    if not all(address.startswith(SCHEME) for address in at):
        raise ConfigError(f"a revocation needs encryption: write the addresses of --at as {SCHEME}HOST:PORT")
    count = authority.withdraw(name)
    issued = authority.issued_to(name)
    # A command that could not tell all members may be run again.
    if not (issued if at else count):
        raise ConfigError(f"{name!r} has no valid certificate or token. List them: {_listing(folder)}")
    revocation_list = folder / WITHDRAWN
    # This comes first, since a revoked member is cut off before it can confirm, which ends the command.
    if any(row["kind"] == "node" for row in issued):
        click.echo(f"For a node's certificate, also copy {revocation_list} beside each client's authority.crt.")
    if at:
        _tell_members(authority, at, timeout, ca=folder / AUTHORITY)
        click.echo(f"{len(issued)} revoked on all members.")
    else:
        click.echo(
            f"{count} revoked, but no node knows that yet. Run this again with --at,"
            f" or copy {revocation_list} into each node's certificate directory and send the node SIGHUP."
        )


def _tell_members(authority: Authority, at: tuple[str, ...], timeout: float, *, ca: Path) -> None:
    """Send the whole revocation list, since the cluster may have missed an earlier part of it."""
    with open_client(at, timeout, fallback=(str(ca), authority.own_token())) as client:
        client._run(lambda call: call.revoke(authority.revoked()))


@certs.command()
@click.option("--finish", is_flag=True, help="Retire the old CA, once nobody uses its certificates and tokens.")
@_folder
def rotate(finish: bool, folder: Path) -> None:  # noqa: FBT001
    """Replace the CA without downtime.

    The new CA issues all further certificates and tokens. Those of the old CA stay valid until --finish.
    """
    copy = f"Copy {folder / AUTHORITY} to every node and client, and send each node SIGHUP."
    if finish:
        Authority(folder).finish_rotation()
        click.echo(f"Retired the old CA. {copy}")
        return
    Authority(folder).rotate()
    click.echo(
        f"Created a new CA beside the old one. Next, in this order:\n1. {copy}\n"
        "2. Issue a new certificate for each node, and restart the nodes with them, one at a time.\n"
        "3. Issue a new token for each client.\n"
        f"4. {command_line('dynafast', 'certs', 'rotate', '--finish', '--from', folder)}"
    )


@certs.command(name="list")
@_folder
def list_(folder: Path) -> None:
    """List the certificates and tokens issued, without their secrets."""
    rows = [
        [
            row["id"][:16],
            row["name"],
            row["kind"],
            row.get("may"),
            row.get("prefix"),
            _until(row),
        ]
        for row in Authority(folder).issued()
    ]
    print_table(("id", "name", "kind", "may", "prefix", "until"), rows)


def _until(row: dict[str, Any]) -> str:
    if row["withdrawn"]:
        return "revoked"
    return "CA retired" if row.get("ca") == RETIRED else f"{row['ends']}{' (old CA)' * (row.get('ca') == OLD)}"


def _listing(directory: Path) -> str:
    return command_line("dynafast", "certs", "list", "--from", directory)
