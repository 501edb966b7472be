"""``dynafast items`` and ``get --all``: list what one key has. ``put``, ``get`` and ``delete`` are in `data`."""

import json
from typing import Any

import click

from dynafast import AtomicValue, Client, GetResult
from dynafast.cli.kinds import all_option, kind_of, mention_others_of_name, refuse_beside_all
from dynafast.cli.listing import atomic_option, counter_fields, kind_fields
from dynafast.cli.options import QUORUM, as_bytes, bound_options, key_argument, node_options, open_client
from dynafast.cli.output import names_line, open_stdout, print_json
from dynafast.client.kinds import Entry, Kind, under_name
from dynafast.copies.formats.values import named, value_fields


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
@all_option
@node_options()
def items(
    *,
    key: bytes,
    values: bool,
    count: bool,
    atomic: bool,
    every_kind: bool,
    at: tuple[str, ...],
    timeout: float,
    **options: Any,
) -> None:
    """List the items of KEY in order, one name per line.

    Names that contain a newline are unambiguous only with --values, which writes what is not UTF-8 in base64. With
    --all, the atomic items follow the ordinary ones, and each line names its kind. --limit applies to each kind.
    """
    if values and count:
        raise click.UsageError("give --values or --count, not both")
    if every_kind:
        refuse_beside_all({"atomic": atomic, "r": options["r"]})
    kinds = [Kind.ITEM, Kind.ATOMIC_ITEM] if every_kind else [kind_of(atomic=atomic, items=True)]
    number = 0
    with open_client(at, timeout) as client, open_stdout() as out:
        for kind in kinds:
            for item, found in (client if kind is Kind.ITEM else client.atomic).sorted_map(key).range(**options):
                number += 1
                if not count:
                    out.write(_line(kind if every_kind else None, item, found if values else None) + b"\n")
        if count:
            out.write(b"%d\n" % number)
        if number == 0 and options["limit"] != 0:
            mention_others_of_name(client, key, but=None if every_kind else kinds[0])


def _line(kind: Kind | None, item: bytes, found: GetResult | AtomicValue | None) -> bytes:
    """Return the line of an item, which shows its *kind* and its values if they are given."""
    if found is None:
        return names_line(item) if kind is None else names_line(kind.value.encode(), item)
    fields = {} if kind is None else {"kind": kind.value}
    return json.dumps(fields | named("item", item) | _found_fields(found), ensure_ascii=False).encode()


def print_every_kind(client: Client, key: bytes, *, as_json: bool) -> bool:
    """Print what ``get --all`` finds, as a JSON line each or else in one object. Return whether there is anything."""
    rows = (_entry_fields(client, entry) for entry in under_name(client, key))
    if as_json:
        entries = list(rows)
        print_json({"found": bool(entries), "entries": entries})
        return bool(entries)
    is_found = False
    with open_stdout() as out:
        for row in rows:
            is_found = True
            out.write(json.dumps(row, ensure_ascii=False).encode() + b"\n")
    if not is_found:
        click.echo("dynafast: not found", err=True)
    return is_found


def _entry_fields(client: Client, entry: Entry) -> dict[str, Any]:
    fields: dict[str, Any] = kind_fields(entry)
    if entry.item is not None:
        fields |= named("item", entry.item)
    if entry.found is not None:
        fields |= _found_fields(entry.found)
    if entry.kind is Kind.COUNTER:
        fields |= counter_fields(client, entry)
    return fields


def _found_fields(found: GetResult | AtomicValue) -> dict[str, Any]:
    """Return the values of a read in JSON: as text, or in base64 if they are not UTF-8."""
    if isinstance(found, GetResult):
        return value_fields(found.versions)
    # The version is a string, since jq and JavaScript would round it.
    fields = named("value", found.value or b"") | {"version": str(found.version)}
    if found.expires is not None:
        fields["expires"] = found.expires
    return fields
