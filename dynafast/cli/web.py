"""``dynafast web``: serves the dashboard, metrics and the HTTP interface to keys."""

from contextlib import suppress
from pathlib import Path

import click

from dynafast import Client
from dynafast.cli.addresses import check_nodes
from dynafast.cli.http import announce, needing, server_options
from dynafast.cli.options import renewable_token
from dynafast.client.secure import Token
from dynafast.errors import NotReachedError, RequestTimeoutError
from dynafast.protocol.address import Address

LISTEN = "127.0.0.1:7480"
CHECK_S = 2.0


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
    own_token = renewable_token(token)
    _check_access(at, ca, own_token)
    with needing("prometheus_client starlette uvicorn"):
        from dynafast.http.server import AsgiListener
        from dynafast.web.app import make_app
        from dynafast.web.connections import BoundedProtocol

    with AsgiListener(listen, ca=ca, certs=certs, trusted=trusted_network) as listener:
        app = make_app(
            at,
            ca,
            loopback=listener.loopback,
            is_stopping=listener.is_stopping,
            expires_in_s=listener.expires_in_s,
            token=own_token,
        )
        listener.serve(app, announce, http=BoundedProtocol, ws="none")


def _check_access(at: tuple[str, ...], ca: Path | None, token: Token) -> None:
    """Raise if these options can never work together, or if the nodes refuse the token. They may be down, though."""
    with Client(at, ca=ca, token=token, timeout=CHECK_S) as client, suppress(NotReachedError, RequestTimeoutError):
        if token is not None:
            client.ring()
