"""``dynafast items``: list the items of a key in order. ``put``, ``get`` and ``delete`` of items are in `data`."""

import json
from typing import Any

import click

from dynafast import AtomicValue, GetResult
from dynafast.cli.listing import atomic_option
from dynafast.cli.options import QUORUM, as_bytes, bound_options, key_argument, node_options, open_client
from dynafast.cli.output import open_stdout
from dynafast.copies.formats.lines import named, value_fields


@click.command()
@key_argument
@bound_options
@click.option("--prefix", metavar="P", default="", callback=as_bytes, help="Only items whose names begin with P.")
@click.option("--reverse", is_flag=True, help="Begin with the highest name.")
@click.option("--limit", type=click.IntRange(0), metavar="N", help="Stop after N items.")
@click.option("--values", is_flag=True, help="Show the values too: one JSON object per item, in one line.")
@click.option("--count", is_flag=True, help="Print only the number of items.")
@click.option("--r", type=QUORUM, help="Replicas that must respond. Default: the cluster's R.")
@atomic_option
@node_options()
def items(
    *, key: bytes, values: bool, count: bool, atomic: bool, at: tuple[str, ...], timeout: float, **options: Any
) -> None:
    """List the items of KEY in order, one name per line.

    Names that contain a newline are unambiguous only with --values, which writes what is not UTF-8 in base64.
    """
    if values and count:
        raise click.UsageError("give --values or --count, not both")
    with open_client(at, timeout) as client, open_stdout() as out:
        found = (client.atomic if atomic else client).sorted_map(key)
        if count:
            out.write(b"%d\n" % found.count(**options))
        else:
            out.writelines((_line(item, it) if values else item) + b"\n" for item, it in found.range(**options))


def _line(item: bytes, found: GetResult | AtomicValue) -> bytes:
    if isinstance(found, GetResult):
        fields = value_fields(found)
    else:  # the version is a string, since jq and JavaScript would round it
        fields = named("value", found.value or b"") | {"version": str(found.version)}
        if found.expires is not None:
            fields["expires"] = found.expires
    return json.dumps(named("item", item) | fields, ensure_ascii=False).encode()
