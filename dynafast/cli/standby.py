"""``dynafast mirror``, ``promote`` and ``demote``: keep a standby cluster up to date, and fail over to it and back."""

import asyncio
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import click

from dynafast import AsyncClient, Client
from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import item_key
from dynafast.address import parse_address
from dynafast.cli.http import needing
from dynafast.cli.options import node_options, open_client, read_token, secrets
from dynafast.cli.output import LINE_S, count_text, print_text, warn
from dynafast.client.calls import Call
from dynafast.client.mirror import Legs, Mirror
from dynafast.client.secure import SCHEME
from dynafast.dynamodb.layout import JANITOR_KEY
from dynafast.errors import ConfigError, DynafastError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.standby import ClusterRole, Phase

REPAIR_TRIES = 3
JANITOR_ITEMS = ATOMIC_PREFIX + item_key(JANITOR_KEY, b"")  # which an idle DynamoDB gateway writes


@click.command()
@click.option(
    "--to",
    metavar="[tls://]HOST:PORT",
    envvar="DYNAFAST_TO",
    required=True,
    help="A node of the standby. DYNAFAST_TO also sets it.",
)
@click.option("--to-ca", metavar="FILE", envvar="DYNAFAST_TO_CA", help="As --ca, for the standby; or DYNAFAST_TO_CA.")
@click.option(
    "--to-token",
    metavar="TOKEN|@FILE",
    envvar="DYNAFAST_TO_TOKEN",
    help="As --token, for the standby, which needs an admin token; or DYNAFAST_TO_TOKEN.",
)
@click.option("--once", is_flag=True, help="Exit when the standby has every write that preceded this command.")
@node_options(timeout_s=30.0)
def mirror(*, to: str, to_ca: str | None, to_token: str | None, once: bool, at: str, timeout: float) -> None:
    """Keep a standby cluster up to date.

    The source (--at) must run with --feed. The target must be empty, or a standby. It then refuses all other writes
    until dynafast promote. The mirror keeps its position in the standby, so it can be killed and started again on any
    machine, preferably near the standby. --at and --to may each list several nodes, separated by commas.
    """
    if not once:  # there, status 0 means that the standby has caught up
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    shown_at = time.monotonic()

    def show(role: ClusterRole, lag_s: float) -> None:
        nonlocal shown_at
        if time.monotonic() - shown_at >= LINE_S:
            shown_at = time.monotonic()
            _say(f"{count_text(run.count, 'change')} applied, lag {lag_s:.1f} s" + ", copying" * (not role.complete))

    run = Mirror(
        clock=time.monotonic, notify=_say, checkpointed=show, timeout_s=timeout, once=once, ignored=(JANITOR_ITEMS,)
    )
    if to.startswith(SCHEME) and to_ca is None:
        raise ConfigError(f"--to-ca must be given for {SCHEME} addresses: the file authority.crt of the standby's CA")
    ca, token = secrets()
    with (
        _client("--at", at, timeout, ca, token) as source,
        _client("--to", to, timeout, to_ca, read_token(to_token)) as target,
    ):
        try:
            _drive(run.run(), source, target)
        except RefusedError as error:
            if error.code == "conflict":
                error.args = (f"cannot mirror {at} into {to}: {error}",)
            raise
    click.echo(f"the standby has caught up: {count_text(run.count, 'change')} applied")


def _say(text: str) -> None:
    click.echo(f"mirror: {text}", err=True)


def _client(option: str, addresses: str, timeout: float, ca: str | None, token: str | None) -> Client:
    nodes = [address.strip() for address in addresses.split(",")]
    for address in nodes:
        parse_address(address.removeprefix(SCHEME), setting=option)
    try:
        return Client(nodes, timeout=timeout, ca=ca, token=token)
    except ConfigError as error:
        raise ConfigError(f"{option}: {error}") from error


def _drive(legs: Legs[None], source: Client, target: Client) -> None:
    with suppress(StopIteration):
        leg = next(legs)
        while True:
            try:
                result = (source if leg.of_source else target)._run(leg.begin)
            except DynafastError as error:
                leg = legs.throw(error)
            else:
                leg = legs.send(result)


@click.command()
@click.option("--accept-loss", is_flag=True, help="Promote even in the middle of a full copy, or with a broken table.")
@node_options(timeout_s=30.0)
def promote(*, accept_loss: bool, at: str, timeout: float) -> None:
    """Make a standby take writes.

    It shuts out the mirror, raises the clock above the source's, and makes DynamoDB tables consistent. Writes that the
    mirror has not copied are lost. It needs a majority of the replicas of every partition, and nothing of the source.
    If it is interrupted, run it again.
    """
    with open_client(at, timeout) as client:
        role, now = client._run(partial(Call.begin_promotion, accept_loss=accept_loss))
        if role.phase == Phase.PRIMARY:
            click.echo("the cluster is not a standby: it takes writes already")
            return
        failures = _repair_tables(client, role, at, timeout)
        for table, cause in failures.items():
            warn(f"table {table} could not be repaired: {cause}")
        if failures and not accept_loss:
            raise RefusedError("the promotion is not finished: run it again, or add --accept-loss", code="would-lose")
        client._run(partial(Call.end_promotion, role=role))
    click.echo("promoted: the cluster takes writes")
    if not role.complete:
        warn("its full copy was unfinished: keys may be missing, stale or undeleted")
    elif not role.source:
        click.echo("no mirror has written to it since it was demoted")
    else:
        click.echo(f"it has every write that the source acknowledged until {to_seconds(now - role.synced):.1f} s ago")


def _repair_tables(client: Client, role: ClusterRole, at: str, timeout: float) -> dict[str, str]:
    """Make half-copied tables whole, while no gateway can write. Return those that failed, each with the cause."""
    from dynafast.cli.exporting import definitions  # here and below: a mirror needs none of this in memory
    from dynafast.cli.importing import TABLE_PACKAGES

    if not role.horizon or not any(definitions(client, b"")):  # without a horizon, no mirror has written
        return {}
    with needing(TABLE_PACKAGES):
        from dynafast.cli.restoring import async_client
        from dynafast.dynamodb.driver import Driver
        from dynafast.dynamodb.repair import repair_tables

    async def repair(connect: Callable[[], AsyncClient]) -> dict[str, str]:
        async with connect() as writer:
            await writer._run(partial(Call.admit, role=role))
            driver = Driver(writer)
            return await driver.run(repair_tables(driver.context()))

    click.echo("repairing DynamoDB tables", err=True)
    for _ in range(REPAIR_TRIES - 1):
        with suppress(DynafastError):  # a node has restarted, say, and forgotten that this client may write
            if not (failures := asyncio.run(repair(partial(async_client, at, timeout)))):
                return failures
    return asyncio.run(repair(partial(async_client, at, timeout)))


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@node_options()
def demote(*, yes: bool, at: str, timeout: float) -> None:
    """Make a cluster a read-only standby.

    This changes no data, and dynafast promote undoes it. But the next mirror into the cluster replaces all its keys
    with the source's. Use it to stop writes for a planned failover, and to fail back. All members must be up.
    """
    with open_client(at, timeout) as client:
        if not yes:
            status = client.status()
            nodes = ", ".join(f"{member['name']} at {member['address']}" for member in status["members"])
            print_text(f"{'standby' if 'standby' in status else 'primary'} cluster {status['cluster']['id']}: {nodes}")
            click.confirm("Refuse all writes to this cluster, and let a mirror replace its data?", abort=True)
        client._run(Call.demote)
    click.echo("demoted: the cluster refuses writes")
