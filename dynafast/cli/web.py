"""``dynafast web``: serves the live page, metrics and the HTTP interface to keys."""

from pathlib import Path

import click

from dynafast.address import Address
from dynafast.cli.addresses import check_nodes
from dynafast.cli.http import announce, needing, server_options
from dynafast.cli.options import renewable_token

LISTEN = "127.0.0.1:7480"
CONNECTIONS_MAX = 256


@click.command()
@server_options(LISTEN)
@click.option("--token", metavar="TOKEN|@FILE", help="With TLS: a read token, used only to find the other nodes.")
def web(
    *,
    at: tuple[str, ...],
    listen: Address,
    ca: Path | None,
    certs: Path | None,
    trusted_network: bool,
    token: str | None,
) -> None:
    """Serve the dashboard, until SIGTERM or Ctrl-C.

    The page shows the ring, the nodes, their latencies, and pending work. The same address has /metrics for
    Prometheus, /ready for load balancers, and the keys: curl -X PUT http://127.0.0.1:7480/keys/cart -d milk
    """
    check_nodes("--at", at)
    with needing("prometheus_client starlette uvicorn"):
        from dynafast.http.server import AsgiListener
        from dynafast.web.app import make_app

    with AsgiListener(listen, ca=ca, certs=certs, trusted=trusted_network) as listener:
        app = make_app(
            at,
            ca,
            loopback=listener.loopback,
            is_stopping=listener.is_stopping,
            expires_in_s=listener.expires_in_s,
            token=renewable_token(token),
        )
        # Left to itself, uvicorn would pick httptools where that is installed, which does not bound headers.
        listener.serve(app, announce, http="h11", limit_concurrency=CONNECTIONS_MAX)
