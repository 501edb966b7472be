"""``dynafast dev``: runs a local cluster in the foreground. Its subcommands disturb that cluster from another shell."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import click

from dynafast.cli import web
from dynafast.cli.addresses import at_option, check_nodes
from dynafast.cli.main import CommandGroup
from dynafast.cli.output import note, warn
from dynafast.config import OPTIONS
from dynafast.protocol.address import DEFAULT_ADDRESS, parse_address
from dynafast.testing.dev import DevCluster, Ports
from dynafast.testing.processes import ClusterError
from dynafast.testing.remote import request, serve
from dynafast.text.advice import command_line

NODES_MAX = 32
REDIS_PORT = 6379

# By itself the gateway has port 8000, as DynamoDB Local does. Here that would be in the way of the user's own site.
GATEWAY_PORT = 7481

USUAL_PORTS = Ports(
    first_node=DEFAULT_ADDRESS.port,
    redis=REDIS_PORT,
    dashboard=parse_address(web.LISTEN).port,
    gateway=GATEWAY_PORT,
)


@click.group(cls=CommandGroup, invoke_without_command=True, subcommand_metavar="[kill|freeze|start NODE...]")
@click.option(
    "--data",
    metavar="DIR",
    type=click.Path(file_okay=False, path_type=Path),
    help="Keep the data in this directory, and continue with it next time. Default: delete it at the end.",
)
@click.option(
    "--nodes", metavar="N", type=click.IntRange(1, NODES_MAX), help="Number of nodes. Default: 3, or 3 per region."
)
@click.option("--regions", metavar="NAME,...", help="Spread the nodes over regions, such as eu,us.")
@click.option("--primary", metavar="NAME", help="The one of the regions in which atomic keys vote. Default: all vote.")
@click.option("--free-ports", is_flag=True, help="Use any free ports, so that several clusters can run at once.")
@click.option("--redis-key-by-key", is_flag=True, help=OPTIONS["redis_key_by_key"].meaning)
@click.pass_context
def dev(
    ctx: click.Context,
    *,
    data: Path | None,
    nodes: int | None,
    regions: str | None,
    primary: str | None,
    free_ports: bool,
    redis_key_by_key: bool,
) -> None:
    """Run a local cluster for development, until Ctrl-C.

    It has three nodes from port 7411 on, and a port for Redis clients, 6379. If their packages are installed, it also
    has the dashboard on port 7480, and DynamoDB's API on port 7481. A port that is taken is replaced by a free one.
    Everything listens on 127.0.0.1 only. The change feed is on, and keeps an hour. The variable
    DYNAFAST_NODE_PYTHON names another Python for the nodes.

    The exit status is 4 if a server has failed and was not started again.
    """
    if ctx.invoked_subcommand is not None:
        if data or nodes or regions or primary or free_ports or redis_key_by_key:
            raise click.UsageError(f"these options start a cluster. {ctx.invoked_subcommand} finds one by --at")
        return
    began = time.monotonic()
    names = [] if regions is None else OPTIONS["regions"].parse("--regions", regions).split(",")
    options = ["--redis-key-by-key"] if redis_key_by_key else []
    data = data and Path(os.path.expanduser(data))
    cluster = DevCluster(nodes, names, data, Ports() if free_ports else USUAL_PORTS, options, primary)
    _interrupt_on_signals()
    with suppress(KeyboardInterrupt), cluster:
        for port in cluster.taken_ports:
            warn(f"port {port} is taken, so a free one is used instead")
        _describe(cluster, is_kept=data is not None)
        click.echo(f"ready in {time.monotonic() - began:.1f} s. Ctrl-C stops everything.")
        serve(cluster, lambda sentence: note(f"dynafast: {sentence}"))
    if cluster.failures:
        raise ClusterError(". ".join(cluster.failures.values()))


def _interrupt_on_signals() -> None:
    """Let ``kill`` and a closed terminal do what Ctrl-C does. Under nohup, SIGHUP stays ignored."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)


def _describe(cluster: DevCluster, *, is_kept: bool) -> None:
    """Print the addresses, and what to try."""
    first = cluster.nodes[0]
    rows = []
    for node in cluster.nodes:
        role = " (primary)" if cluster.is_in_primary(node) else ""
        rows.append((node.name, f"{node.address}  {cluster.region_of(node) or ''}{role}"))
    dashboard = cluster.dashboard
    gateway = cluster.gateway
    rows += [
        ("dashboard", f"http://{dashboard.address}" if dashboard else "not installed: it needs the extra web"),
        ("Redis", f"{first.redis}  (served by {first.name})"),
        ("DynamoDB", gateway.endpoint if gateway else "not installed: it needs the extra dynamodb"),
        ("data", f"{cluster.folder}  ({'kept' if is_kept else 'deleted at the end; --data DIR keeps it'})"),
    ]
    for name, text in rows:
        click.echo(f"{name:<10} {text}".rstrip())
    victim = cluster.nodes[:2][-1].name
    click.echo("\nIn another shell, where freeze can take the place of kill:")
    click.echo(f"  {command_line('export', 'DYNAFAST_AT=' + ','.join(cluster.local_addresses))}")
    for words in (("put", "cart", "milk"), ("dev", "kill", victim), ("get", "cart"), ("dev", "start", victim)):
        click.echo(f"  {command_line('dynafast', *words)}")
    click.echo("")


_names = click.argument("names", metavar="NODE|REGION...", nargs=-1, required=True)


def _ask(action: str, names: tuple[str, ...], at: tuple[str, ...]) -> None:
    check_nodes("--at", at)
    for sentence in request(at, action, names):
        click.echo(sentence)


@dev.command()
@_names
@at_option
def kill(*, names: tuple[str, ...], at: tuple[str, ...]) -> None:
    """Kill nodes, as a crash does. Their data stays."""
    _ask("kill", names, at)


@dev.command()
@_names
@at_option
def freeze(*, names: tuple[str, ...], at: tuple[str, ...]) -> None:
    """Freeze nodes: their connections stay open, but silent."""
    _ask("freeze", names, at)


@dev.command()
@_names
@at_option
def start(*, names: tuple[str, ...], at: tuple[str, ...]) -> None:
    """Restart nodes that are dead, and wake those that are frozen."""
    _ask("start", names, at)
