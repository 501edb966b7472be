"""``dynafast dynamodb``: serves DynamoDB's API, as a client of a cluster or of a node of its own."""

from contextlib import ExitStack
from pathlib import Path

import click
from click.core import ParameterSource

from dynafast.cli.addresses import check_nodes
from dynafast.cli.http import needing, server_options
from dynafast.cli.server_imports import importing_a_server
from dynafast.protocol.address import Address
from dynafast.security.tokens import read_token

LISTEN = "127.0.0.1:8000"
WORKERS_MAX = 256


def _count(_ctx: click.Context, _param: click.Parameter, text: str) -> int:
    if text == "auto":
        from dynafast.net.supervisor import automatic_count  # here: it imports trio

        return automatic_count()
    if not text.isdecimal() or not 1 <= int(text) <= WORKERS_MAX:
        raise click.BadParameter(f"must be auto or a number from 1 to {WORKERS_MAX}, got {text!r}")
    return int(text)


@click.command()
@server_options(LISTEN)
@click.option(
    "--data",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Instead of --at: run a node with this data directory, for as long as the gateway runs.",
)
@click.option(
    "--token",
    metavar="TOKEN|@FILE",
    envvar="DYNAFAST_TOKEN",
    help="With TLS: a write token without a prefix, for cleaning up and for publishing streams. Requests never get "
    "its rights. DYNAFAST_TOKEN also sets it.",
)
@click.option(
    "--workers",
    metavar="N|auto",
    default="1",
    show_default=True,
    callback=_count,
    help="Processes that serve the port, each on one core. auto: one for each usable core.",
)
@click.option(
    "--zone",
    metavar="NAME",
    help="The zone in which the gateway runs. Requests go to the replica in that zone, if there is one.",
)
@click.option(
    "--operator-backups",
    is_flag=True,
    help="If you back up the cluster yourself: accept the point-in-time recovery setting, which has no effect.",
)
@click.option(
    "--operator-encryption",
    is_flag=True,
    help="If the nodes' disks are encrypted: accept the encryption setting, which has no effect.",
)
@click.pass_context
def dynamodb(
    ctx: click.Context,
    *,
    at: tuple[str, ...],
    listen: Address,
    ca: Path | None,
    certs: Path | None,
    trusted_network: bool,
    data: Path | None,
    token: str | None,
    workers: int,
    zone: str | None,
    operator_backups: bool,
    operator_encryption: bool,
) -> None:
    """Serve DynamoDB's API, until SIGTERM or Ctrl-C.

    Give boto3 or another SDK the endpoint http://127.0.0.1:8000, with any region and credentials. The gateway keeps
    no state, so run as many as you need. For a local endpoint in one command: dynafast dynamodb --data DIR
    """
    if data is not None:
        for name in ("at", "ca", "token", "zone"):
            if ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
                raise click.UsageError(f"--data starts a node of its own, and --{name} is for a cluster: choose one")
        ca = token = None  # the environment describes some other cluster
    check_nodes("--at", at)
    with needing("botocore httptools lark orjson uvloop"), importing_a_server():
        from dynafast.cli.gateway import Settings, run
        from dynafast.dynamodb.requests.provided import BACKUPS, ENCRYPTION
    from dynafast.http.listener import Listener
    from dynafast.net.logs import configure_logging

    configure_logging()
    with ExitStack() as stack:
        listener = stack.enter_context(Listener(listen, ca=ca, certs=certs, trusted=trusted_network))
        if data is not None:
            from dynafast.net.child import child_node  # here: it imports trio

            at = (stack.enter_context(child_node(data)),)
        provided = [flag for flag, given in ((BACKUPS, operator_backups), (ENCRYPTION, operator_encryption)) if given]
        token = read_token(token)
        run(listener, Settings(at, str(listener.address), ca, certs, trusted_network, token, provided, zone, workers))
