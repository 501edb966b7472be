"""``dynafast scan`` and ``count``: list or count the keys of the cluster. ``delete --prefix`` is in `data`."""

import base64
import json
import sys
from collections.abc import Iterator

import click

from dynafast import AtomicValue, Client
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import open_stdout, print_json

prefix_option = click.option(
    "--prefix", metavar="P", default="", help="Only keys that begin with P. Default: all keys."
)

atomic_option = click.option("--atomic", is_flag=True, help="Atomic keys instead of ordinary ones.")


@click.command()
@prefix_option
@atomic_option
@click.option("--values", is_flag=True, help="Show the values too: one JSON object per key, in one line.")
@node_options()
def scan(*, prefix: str, atomic: bool, values: bool, at: str, timeout: float) -> None:
    """List the keys of the cluster, one per line.

    They are not sorted. Keys that contain a newline are unambiguous only with --values, which writes keys
    and values in base64.
    """
    with open_client(at, timeout) as client, open_stdout() as out:
        if not values:
            out.writelines(key + b"\n" for key in scan_keys(client, prefix, atomic=atomic))
            return
        start = prefix.encode(errors="surrogateescape")
        for key, found in client.atomic.items(start) if atomic else client.items(start):
            values_there = [found.value or b""] if isinstance(found, AtomicValue) else found.values
            line = json.dumps({"key_b64": _text(key), "values_b64": [_text(value) for value in values_there]})
            out.write(line.encode() + b"\n")


def scan_keys(client: Client, prefix: str, *, atomic: bool) -> Iterator[bytes]:
    """Yield the ordinary or the atomic keys that begin with a prefix from the command line."""
    start = prefix.encode(errors="surrogateescape")
    return (key for key, _ in client.atomic.items(start)) if atomic else client.scan(start)


@click.command()
@prefix_option
@atomic_option
@json_option
@node_options()
def count(*, prefix: str, atomic: bool, as_json: bool, at: str, timeout: float) -> None:
    """Count the keys of the cluster. On a terminal, the number so far is shown while it grows."""
    shown = sys.stderr.isatty()
    number = 0
    with open_client(at, timeout) as client:
        for number, _ in enumerate(scan_keys(client, prefix, atomic=atomic), 1):
            if shown and number % 10_000 == 0:
                click.echo(f"\r{number}", nl=False, err=True)
    if shown and number >= 10_000:
        click.echo("\r", nl=False, err=True)
    if as_json:
        print_json({"keys": number})
    else:
        click.echo(number)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
