"""``dynafast scan`` and ``count``: list or count the keys of the cluster. ``delete --prefix`` is in `data`."""

import base64
import json
import sys
from collections import Counter
from collections.abc import Iterable, Iterator

import click

from dynafast import AtomicValue, Client, GetResult
from dynafast.cli.kinds import all_option, kind_of, mention_others_of_prefix, refuse_beside_all
from dynafast.cli.options import json_option, node_options, open_client
from dynafast.cli.output import clear_line, names_line, note, open_stdout, print_json
from dynafast.client.kinds import Entry, Kind, Space, atomic_keys, count_of, under_prefix
from dynafast.text.wording import count_text

SHOWN_EVERY = 10_000

prefix_option = click.option(
    "--prefix", metavar="P", default="", help="Only keys that begin with P. Default: all keys."
)

atomic_option = click.option("--atomic", is_flag=True, help="Atomic keys or items instead of ordinary ones.")
_items_option = click.option("--items", is_flag=True, help="The items of the keys instead of the keys themselves.")


@click.command()
@prefix_option
@atomic_option
@_items_option
@all_option
@click.option("--values", is_flag=True, help="Show the values too: one JSON object per key, in one line.")
@node_options()
def scan(
    *, prefix: str, atomic: bool, items: bool, every_kind: bool, values: bool, at: tuple[str, ...], timeout: float
) -> None:
    """List the keys of the cluster, one per line.

    They are not sorted. Keys that contain a newline are unambiguous only with --values, which writes keys
    and values in base64. With --items, a line has a key, a tab and the name of an item. With --all, a line begins
    with the kind and a tab, and a counter has one line. A key of another Redis database than 0 has its number after the
    kind, as in atomic:3. Without --all, stderr names the kinds that are left out.
    """
    if every_kind:
        refuse_beside_all({"atomic": atomic, "items": items})
    start = prefix.encode(errors="surrogateescape")
    with open_client(at, timeout) as client, open_stdout() as out:
        lines: Iterator[bytes]
        if every_kind:
            entries = under_prefix(client, start, values=values)
            lines = (_entry_with_values(client, entry) if values else _entry_line(entry) for entry in entries)
        elif items:
            lines = (
                _values_line(found, key=key, item=item) if values else names_line(key, item)
                for key, item, found in _scan_items(client, prefix, atomic=atomic)
            )
        elif values and atomic:
            lines = _atomic_values(client, start)
        elif values:
            lines = (_values_line(found, key=key) for key, found in client.items(start))
        else:
            lines = map(names_line, scan_keys(client, prefix, atomic=atomic))
        out.writelines(line + b"\n" for line in lines)
        out.flush()
        if not every_kind:
            mention_others_of_prefix(client, start, but=Space.of(atomic=atomic, items=items))


def _atomic_values(client: Client, prefix: bytes) -> Iterator[bytes]:
    """Yield the lines of atomic keys with their values, and say how many have none that could be shown."""
    collections = 0
    for entry in atomic_keys(client, prefix):
        if entry.database:
            continue
        if entry.found is not None:
            yield _values_line(entry.found, key=entry.key)
        else:
            collections += 1
    if collections:
        note(f"dynafast: scan has left out {count_text(collections, 'Redis collection')}: --all lists them")


def scan_keys(client: Client, prefix: str, *, atomic: bool, r: int | None = None) -> Iterator[bytes]:
    """Yield the ordinary or the atomic keys that begin with a prefix from the command line."""
    start = prefix.encode(errors="surrogateescape")
    return client.atomic.scan(start) if atomic else client.scan(start, r=r)


@click.command()
@prefix_option
@atomic_option
@_items_option
@all_option
@json_option
@node_options()
def count(
    *, prefix: str, atomic: bool, items: bool, every_kind: bool, as_json: bool, at: tuple[str, ...], timeout: float
) -> None:
    """Count the keys of the cluster. On a terminal, the number so far is shown while it grows.

    With --all, each key, item and counter counts once, and --json has the number of each kind. Without it,
    stderr names the kinds that are left out.
    """
    if every_kind:
        refuse_beside_all({"atomic": atomic, "items": items})
    start = prefix.encode(errors="surrogateescape")
    kind = kind_of(atomic=atomic, items=items)
    with open_client(at, timeout) as client:
        if every_kind:
            counts = _count(entry.kind for entry in under_prefix(client, start))
        else:
            counts = _count(kind for _ in (_scan_items if items else scan_keys)(client, prefix, atomic=atomic))
            mention_others_of_prefix(client, start, but=Space.of(atomic=atomic, items=items))
    if not as_json:
        click.echo(counts.total())
    elif every_kind:
        print_json({"total": counts.total(), "kinds": {each.value: counts[each] for each in Kind}})
    else:
        print_json({"items" if items else "keys": counts.total()})


def _count(kinds: Iterable[Kind]) -> Counter[Kind]:
    """Count *kinds*, and meanwhile show their number on a terminal."""
    is_shown = sys.stderr.isatty()
    counts = Counter[Kind]()
    for number, kind in enumerate(kinds, 1):
        counts[kind] += 1
        if is_shown and number % SHOWN_EVERY == 0:
            clear_line()
            click.echo(number, nl=False, err=True)
    if counts.total() >= SHOWN_EVERY:
        clear_line()
    return counts


def _scan_items(client: Client, prefix: str, *, atomic: bool) -> Iterator[tuple[bytes, bytes, GetResult | AtomicValue]]:
    return (client.atomic if atomic else client).scan_items(prefix.encode(errors="surrogateescape"))


def _entry_line(entry: Entry) -> bytes:
    kind = f"{entry.kind.value}:{entry.database}" if entry.database else entry.kind.value
    return names_line(kind.encode(), entry.key, *([] if entry.item is None else [entry.item]))


def _entry_with_values(client: Client, entry: Entry) -> bytes:
    fields: dict[str, object] = kind_fields(entry) | {"key_b64": _text(entry.key)}
    if entry.item is not None:
        fields["item_b64"] = _text(entry.item)
    if entry.found is not None:
        fields["values_b64"] = _texts(entry.found)
    if entry.kind is Kind.COUNTER:
        fields |= counter_fields(client, entry)
    return json.dumps(fields).encode()


def kind_fields(entry: Entry) -> dict[str, object]:
    """Return the fields of any entry in JSON: its kind, and its database unless that is 0."""
    fields: dict[str, object] = {"kind": entry.kind.value}
    if entry.database:
        fields["database"] = entry.database
    return fields


def counter_fields(client: Client, counter: Entry) -> dict[str, object]:
    """Return the fields of a counter in JSON: its count, and the seconds of its window or None."""
    return {"count": count_of(client, counter), "window": counter.window}


def _values_line(found: GetResult | AtomicValue, **names: bytes) -> bytes:
    fields = {f"{field}_b64": _text(name) for field, name in names.items()}
    return json.dumps({**fields, "values_b64": _texts(found)}).encode()


def _texts(found: GetResult | AtomicValue) -> list[str]:
    values = [found.value or b""] if isinstance(found, AtomicValue) else found.values
    return [_text(value) for value in values]


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
