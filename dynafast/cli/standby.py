"""``dynafast mirror``, ``promote`` and ``demote``: keep a standby cluster up to date, and fail over to it and back."""

import re
import signal
import sys
import time
from functools import partial

import click

from dynafast import Client
from dynafast._ext.clock import to_seconds
from dynafast.cli.addresses import nodes_option
from dynafast.cli.http import needing
from dynafast.cli.options import cluster_nodes, node_options, open_client, rate_option, renewable_token, secrets
from dynafast.cli.output import count_text, note, print_text, warn
from dynafast.cli.progress import LINE_S, reporting
from dynafast.cli.region_notice import telling_of_regions
from dynafast.client.calls import Call
from dynafast.client.secure import SCHEME, Token
from dynafast.copies import promotion
from dynafast.copies.driver import run
from dynafast.copies.mirror import Mirror
from dynafast.copies.pipeline import Meter
from dynafast.errors import ConfigError, IncompleteError, RefusedError
from dynafast.protocol.address import split_addresses
from dynafast.protocol.standby import ClusterRole, Phase
from dynafast.system.log_queue import queue_stderr


@click.command()
@nodes_option("to", "the standby", required=True)
@click.option("--to-ca", metavar="FILE", envvar="DYNAFAST_TO_CA", help="As --ca, for the standby; or DYNAFAST_TO_CA.")
@click.option(
    "--to-token",
    metavar="TOKEN|@FILE",
    envvar="DYNAFAST_TO_TOKEN",
    help="As --token, for the standby, which needs an admin token; or DYNAFAST_TO_TOKEN.",
)
@click.option("--once", is_flag=True, help="Exit when the standby has every write that preceded this command.")
@rate_option
@node_options(timeout_s=30.0)
def mirror(
    *,
    to: tuple[str, ...],
    to_ca: str | None,
    to_token: str | None,
    once: bool,
    rate: int | None,
    at: tuple[str, ...],
    timeout: float,
) -> None:
    """Keep a standby cluster up to date.

    The source (--at) must run with --feed. The target must be empty, or a standby of this source, which dynafast demote
    --standby-of can make it. It then refuses all other writes until dynafast promote. The mirror keeps its position in
    the standby, so it can be killed and started again on any machine, preferably near the standby.

    If the source accepts a loss of data, the mirror exits with 4, so that the standby keeps its copy. To let it
    continue, run dynafast demote on the standby.
    """
    if not once:  # there, status 0 means that the standby has caught up
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        queue_stderr()
    if to[-1].startswith(SCHEME) and to_ca is None:
        raise ConfigError(f"--to-ca must be given for {SCHEME} addresses: the file authority.crt of the standby's CA")
    shown_at = time.monotonic()

    def show(role: ClusterRole, lag_s: float) -> None:
        nonlocal shown_at
        if role.complete and time.monotonic() - shown_at >= LINE_S:
            shown_at = time.monotonic()
            _say(f"{count_text(job.count, 'change')} applied, lag {lag_s:.1f} s")

    ca, token = secrets()
    with (
        _client("--at", at, timeout, ca, token) as source,
        _client("--to", to, timeout, to_ca, renewable_token(to_token)) as target,
        telling_of_regions(source, "mirror"),
        telling_of_regions(target, "mirror"),
        reporting() as progress,
    ):
        job = Mirror(notify=_say, checkpointed=show, progress=progress, timeout_s=timeout, rate=rate, once=once)
        try:
            run(job.run(), source=source, target=target)
        except RefusedError as error:
            if error.code == "conflict":
                error.args = (f"cannot mirror {','.join(at)} into {','.join(to)}: {error}",)
            raise
    click.echo(f"the standby has caught up: {count_text(job.count, 'change')} applied")


def _say(text: str) -> None:
    note(f"mirror: {text}")


def _client(option: str, nodes: tuple[str, ...], timeout: float, ca: str | None, token: Token) -> Client:
    chosen = cluster_nodes(option, nodes, timeout, ca, token)
    try:
        return Client(chosen, timeout=timeout, ca=ca, token=token)
    except ConfigError as error:
        raise ConfigError(f"{option}: {error}") from error


@click.command()
@click.option(
    "--accept-loss", is_flag=True, help="Succeed even with an unfinished copy, a broken table or a lost stream."
)
@node_options(timeout_s=30.0)
def promote(*, accept_loss: bool, at: tuple[str, ...], timeout: float) -> None:
    """Make a standby take writes.

    It shuts out the mirror, raises the clock above the source's, and makes DynamoDB tables consistent. Writes that the
    mirror has not copied are lost. It needs a majority of the replicas of every partition, and nothing of the source.
    If it is interrupted, run it again. If the cluster lacks anything else, such as a table's stream, the exit status
    is 4.

    Never promote a cluster while another takes the writes for the same data.
    """
    from dynafast.cli.importing import TABLE_PACKAGES  # here: a mirror needs none of this in memory

    losses: list[str] = []

    def lost(clause: str) -> None:
        if clause not in losses:
            losses.append(clause)
            warn(clause)

    with open_client(at, timeout) as client, needing(TABLE_PACKAGES), reporting() as progress:
        job = promotion.promote(Meter("repair tables", progress), lost, accept_loss=accept_loss)
        role, now = run(job, target=client)
    if role.phase == Phase.PRIMARY:
        click.echo("the cluster is not a standby: it takes writes already")
        return
    click.echo("promoted: the cluster takes writes")
    if not role.source:
        click.echo("no mirror has written to it since it was demoted. If another cluster has taken over, demote one")
    elif role.complete:
        click.echo(f"it has every write that the source acknowledged until {to_seconds(now - role.synced):.1f} s ago")
    if losses and not accept_loss:
        raise IncompleteError("the cluster takes writes, but differs from its source as the warnings above say")


@click.command()
@click.option(
    "--standby-of",
    metavar="SOURCE",
    help="Let a mirror of this cluster replace all data. Give its id, or a node that takes the same --ca and --token.",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@node_options()
def demote(*, standby_of: str | None, yes: bool, at: tuple[str, ...], timeout: float) -> None:
    """Make a cluster a read-only standby.

    This changes no data. Use it to stop writes for a planned failover. All members must be up. As long as no other
    cluster has been promoted in its place, dynafast promote undoes it.

    To fail back, add --standby-of. The next mirror of that source replaces all keys of this cluster with its own.
    """
    owner = b"" if standby_of is None else _cluster_id(standby_of, timeout)
    replacement = f", and let a mirror of cluster {owner.hex()} replace its data" if owner else ""
    with open_client(at, timeout) as client:
        if not yes:
            status = client.status()
            nodes = ", ".join(f"{member['name']} at {member['address']}" for member in status["members"])
            print_text(f"{'standby' if 'standby' in status else 'primary'} cluster {status['cluster']['id']}: {nodes}")
            click.confirm(f"Refuse all writes to this cluster{replacement}?", abort=True)
        role = client._run(partial(Call.demote, owner=owner))
    click.echo("demoted: the cluster refuses writes")
    if role.owner:
        click.echo(f"a mirror of cluster {role.owner.hex()} may replace its data")


def _cluster_id(name: str, timeout: float) -> bytes:
    """Return the id of the cluster that ``--standby-of`` names."""
    if re.fullmatch("[0-9a-f]{32}", name):
        return bytes.fromhex(name)
    if ":" not in name:
        raise click.UsageError(f"--standby-of takes HOST:PORT, or a cluster's id of 32 hex digits; got {name!r}")
    with _client("--standby-of", tuple(split_addresses(name)), timeout, *secrets()) as source:
        return bytes.fromhex(source.status()["cluster"]["id"])
