"""``dynafast web``: serves the live page, metrics and the HTTP interface to keys."""

from pathlib import Path

import click

from dynafast.address import parse_address
from dynafast.cli.main import Exit
from dynafast.client.secure import SCHEME
from dynafast.config import DEFAULT_ADDRESS

LISTEN = "127.0.0.1:7480"
MISSING = "dynafast web needs packages that are not installed: pip install prometheus_client starlette uvicorn"


@click.command()
@click.option(
    "--at",
    metavar="[tls://]HOST:PORT",
    envvar="DYNAFAST_AT",
    multiple=True,
    default=[str(DEFAULT_ADDRESS)],
    show_default=True,
    help="A node of the cluster; repeatable. The others are discovered. DYNAFAST_AT also sets it.",
)
@click.option(
    "--listen",
    metavar="HOST:PORT",
    default=LISTEN,
    show_default=True,
    help="Address of the page; port 0: any free port.",
)
@click.option(
    "--ca",
    metavar="FILE",
    type=click.Path(path_type=Path),
    envvar="DYNAFAST_CA",
    help="With TLS: the CA's authority.crt. Visitors then need a token. DYNAFAST_CA also sets it.",
)
@click.option(
    "--certs",
    "--keys",
    "keys",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Serve HTTPS with this certificate directory, from dynafast certs node --web.",
)
@click.option(
    "--trusted-network",
    is_flag=True,
    help="Without TLS: let anyone who reaches the page read and write all data.",
)
@click.pass_context
def web(
    ctx: click.Context, *, at: tuple[str, ...], listen: str, ca: Path | None, keys: Path | None, trusted_network: bool
) -> None:
    """Serve the dashboard, until SIGTERM or Ctrl-C.

    The page shows the ring, the nodes, their latencies, and pending work. The same address has /metrics for
    Prometheus, /ready for load balancers, and the keys: curl -X PUT http://127.0.0.1:7480/keys/cart -d milk
    """
    for address in at:
        parse_address(address.removeprefix(SCHEME), setting="--at")
    to = parse_address(listen, setting="--listen", port_min=0)
    try:
        from dynafast.web.server import serve  # here: the extra `web` may not be installed
    except ModuleNotFoundError as error:
        if error.name is None or error.name.startswith("dynafast"):
            raise
        click.echo(MISSING, err=True)
        ctx.exit(Exit.USAGE)
    serve(
        at,
        to,
        lambda address: print(f"ready {address}", flush=True),  # noqa: T201
        ca=ca,
        keys=keys,
        trusted=trusted_network,
    )
