"""``dynafast upgrade``: switch a cluster to the new data format."""

import click

from dynafast import RefusedError
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import print_json
from dynafast.protocol import ATOMIC_PREFIX


@click.command()
@json_option
@node_options()
def upgrade(*, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Enable the new data format once all nodes support it.

    Items, Redis collections and databases, and last write wins across a partition need it. New clusters have it from
    the start. The command checks that all members are up and know the format, and lists any keys that begin with the
    prefix that it reserves. Afterwards no node can go back to an earlier release. If it is interrupted, run it again.
    """
    with open_client(at, timeout) as client:
        try:
            changed = client.upgrade()
        except RefusedError as error:
            keys = error.details.get("keys")
            if not isinstance(keys, list):
                raise
            for key in keys:
                click.echo(f"{key.removeprefix(ATOMIC_PREFIX)!r}{' (atomic)' * key.startswith(ATOMIC_PREFIX)}")
            message = f"{error}: move them to other keys and delete them, then run this command again"
            raise RefusedError(message, code=error.code) from None
    if as_json:
        print_json({"changed": changed})
    else:
        click.echo("the new data format is enabled" if changed else "the new data format is already enabled")
