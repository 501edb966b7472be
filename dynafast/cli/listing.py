"""``dynafast scan`` and ``count``: list or count the keys of the cluster. ``delete --prefix`` is in `data`."""

import base64
import json
import sys
from collections.abc import Iterator
from itertools import chain

import click

from dynafast import AtomicValue, Client, GetResult
from dynafast.cli.kinds import mention_other_kinds
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import open_stdout, print_json

prefix_option = click.option(
    "--prefix", metavar="P", default="", help="Only keys that begin with P. Default: all keys."
)

atomic_option = click.option("--atomic", is_flag=True, help="Atomic keys or items instead of ordinary ones.")
_items_option = click.option("--items", is_flag=True, help="The items of the keys instead of the keys themselves.")


@click.command()
@prefix_option
@atomic_option
@_items_option
@click.option("--values", is_flag=True, help="Show the values too: one JSON object per key, in one line.")
@node_options()
def scan(*, prefix: str, atomic: bool, items: bool, values: bool, at: tuple[str, ...], timeout: float) -> None:
    """List the keys of the cluster, one per line.

    They are not sorted. Keys that contain a newline are unambiguous only with --values, which writes keys
    and values in base64. With --items, a line has a key, a tab and the name of an item.
    """
    with open_client(at, timeout) as client, open_stdout() as out:
        lines: Iterator[bytes]
        if items:
            lines = (
                _values_line(found, key=key, item=item) if values else key + b"\t" + item
                for key, item, found in _scan_items(client, prefix, atomic=atomic)
            )
        elif values:
            start = prefix.encode(errors="surrogateescape")
            lines = (_values_line(found, key=key) for key, found in (client.atomic if atomic else client).items(start))
        else:
            lines = scan_keys(client, prefix, atomic=atomic)
        if (first := next(lines, None)) is None:
            mention_other_kinds(client, prefix.encode(errors="surrogateescape"), atomic=atomic, items=items)
        else:
            out.writelines(line + b"\n" for line in chain([first], lines))


def scan_keys(client: Client, prefix: str, *, atomic: bool, r: int | None = None) -> Iterator[bytes]:
    """Yield the ordinary or the atomic keys that begin with a prefix from the command line."""
    start = prefix.encode(errors="surrogateescape")
    return client.atomic.scan(start) if atomic else client.scan(start, r=r)


@click.command()
@prefix_option
@atomic_option
@_items_option
@json_option
@node_options()
def count(*, prefix: str, atomic: bool, items: bool, as_json: bool, at: tuple[str, ...], timeout: float) -> None:
    """Count the keys of the cluster. On a terminal, the number so far is shown while it grows."""
    shown = sys.stderr.isatty()
    number = 0
    with open_client(at, timeout) as client:
        for number, _ in enumerate((_scan_items if items else scan_keys)(client, prefix, atomic=atomic), 1):
            if shown and number % 10_000 == 0:
                click.echo(f"\r{number}", nl=False, err=True)
        if not (number or as_json):
            mention_other_kinds(client, prefix.encode(errors="surrogateescape"), atomic=atomic, items=items)
    if shown and number >= 10_000:
        click.echo("\r", nl=False, err=True)
    if as_json:
        print_json({"items" if items else "keys": number})
    else:
        click.echo(number)


def _scan_items(client: Client, prefix: str, *, atomic: bool) -> Iterator[tuple[bytes, bytes, GetResult | AtomicValue]]:
    return (client.atomic if atomic else client).scan_items(prefix.encode(errors="surrogateescape"))


def _values_line(found: GetResult | AtomicValue, **names: bytes) -> bytes:
    values = [found.value or b""] if isinstance(found, AtomicValue) else found.values
    fields = {f"{field}_b64": _text(name) for field, name in names.items()}
    return json.dumps({**fields, "values_b64": [_text(value) for value in values]}).encode()


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
