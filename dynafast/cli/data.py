"""``dynafast put``, ``get`` and ``delete``: each makes one call of the blocking client."""

import base64
import os
import sys
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import click

from dynafast import AtomicSortedMap, AtomicValue, Client, GetResult, PutResult, SortedMap
from dynafast._ext.clock import to_ms
from dynafast.cli.durations import Duration
from dynafast.cli.kinds import (
    all_option,
    kind_of,
    mention_others_of_name,
    mention_others_of_prefix,
    refuse_beside_all,
    tally,
)
from dynafast.cli.listing import scan_keys
from dynafast.cli.main import Exit
from dynafast.cli.options import (
    QUORUM,
    as_bytes,
    bound_options,
    context_text,
    json_option,
    key_argument,
    node_options,
    open_client,
    optional_key_argument,
    parse_context,
    read_value,
)
from dynafast.cli.output import GAP, count_text, open_stdout, print_json, print_text, screen_width
from dynafast.cli.pasting import cluster_command
from dynafast.client.atomic import Atomic
from dynafast.client.kinds import Space, delete_entries, keys_under_prefix, table_names, under_name
from dynafast.client.results import differ
from dynafast.text.advice import Blank
from dynafast.text.wording import key_text, size_text

_context_option = click.option(
    "--context", metavar="C", help="A context from get --json: replace or delete only the values that it covers."
)
_r_option = click.option("--r", type=QUORUM, help="Replicas that must respond to the read. Default: the cluster's R.")
_pr_option = click.option("--pr", type=QUORUM, help="How many of those replicas must be primaries, not fallbacks.")
_sloppy_option = click.option(
    "--sloppy/--no-sloppy",
    default=None,
    help="Whether fallbacks may stand in for primaries that cannot be reached. Default: yes.",
)
_atomic_option = click.option(
    "--atomic", is_flag=True, help="Use the atomic key of that name, which is separate from the ordinary one."
)
_item_option = click.option(
    "--item", metavar="NAME", callback=as_bytes, help="Use this item of KEY, not the key's own value."
)
_if_version_option = click.option(
    "--if-version",
    type=click.IntRange(0, 2**63 - 1),
    metavar="V",
    help="With --atomic: only if the key has this version, as --json printed it; 0: only if it has no value.",
)
_fence_option = click.option(
    "--fence",
    type=click.IntRange(0, 2**63 - 1),
    metavar="TOKEN",
    help="With --atomic: refuse the write if an earlier one has carried a higher fencing token.",
)


def _check_atomic_options(
    *, atomic: bool, if_version: int | None = None, fence: int | None = None, **others: object
) -> None:
    """Refuse options that do not apply to the kind of key. *others* are those of ordinary keys."""
    for name, number in (("if-version", if_version), ("fence", fence)):
        if number is not None and not atomic:
            raise click.UsageError(f"--{name} is for atomic keys: add --atomic")
    for name, value in others.items():
        if atomic and value is not None:
            raise click.UsageError(
                f"--{name} does not apply to atomic keys, which have one value and always use a majority: leave it out"
            )


def _ordinary(client: Client, key: bytes, item: bytes | None) -> Client | SortedMap:
    """Return what has the key, or else its item. Both have the same methods."""
    return client if item is None else client.sorted_map(key)


def _atomic(client: Client, key: bytes, item: bytes | None) -> Atomic | AtomicSortedMap:
    """Return what has the atomic key, or else its item."""
    return client.atomic if item is None else client.atomic.sorted_map(key)


def _noun(item: bytes | None) -> str:
    return "key" if item is None else "item"


def _overwrite_command(item: bytes | None) -> str:
    selection = [] if item is None else ["--item", Blank("NAME")]
    return cluster_command("put", "--overwrite", Blank("KEY"), Blank("VALUE"), *selection)


def write_options[Function: Callable[..., object]](command: Function) -> Function:
    """Give a command that writes the options for how many replicas of which kind must store the write."""
    options = (
        click.option("--w", type=QUORUM, help="Replicas that must store the write. Default: the cluster's W."),
        click.option("--pw", type=QUORUM, help="How many of those replicas must be primaries, not fallbacks."),
        click.option("--dw", type=QUORUM, help="Replicas that must have synced the write to disk."),
        _sloppy_option,
    )
    for option in reversed(options):
        command = option(command)
    return command


def read_options[Function: Callable[..., object]](command: Function) -> Function:
    """Give a command that reads the options for how many replicas of which kind must respond."""
    return _r_option(_pr_option(_sloppy_option(command)))


def quorum_options[Function: Callable[..., object]](command: Function) -> Function:
    """Give a command the quorums of both reads and writes."""
    return _r_option(_pr_option(write_options(command)))


@click.command()
@key_argument
@click.argument("value", metavar="VALUE|-|@FILE")
@_item_option
@_context_option
@write_options
@click.option("--overwrite", is_flag=True, help="Replace all values of KEY, without having read them.")
@_atomic_option
@_if_version_option
@_fence_option
@click.option("--ttl", type=Duration(), help="Let the value expire after this time, such as 30m.")
@json_option
@node_options()
def put(
    *,
    key: bytes,
    value: str,
    item: bytes | None,
    context: str | None,
    overwrite: bool,
    atomic: bool,
    if_version: int | None,
    fence: int | None,
    ttl: float | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
    **needs: Any,
) -> None:
    """Store VALUE under KEY. If VALUE is - it is read from stdin; if it is @FILE, from that file.

    Without --context or --overwrite, nothing is replaced: KEY keeps its other values beside the new one. Write --
    before a KEY or VALUE that starts with -. With --atomic, the value is always replaced.
    """
    _check_atomic_options(atomic=atomic, if_version=if_version, fence=fence, context=context, **needs)
    if overwrite and context is not None:
        raise click.UsageError("--overwrite replaces everything and --context just what was read: give one of them")
    seen, data = parse_context(context), read_value(value)
    name = key if item is None else item
    with open_client(at, timeout) as client:
        if atomic:
            version = _atomic(client, key, item).put(name, data, if_version=if_version, fence=fence, ttl=ttl)
            if as_json:
                print_json({"version": str(version)})
            return
        written = _ordinary(client, key, item).put(name, data, context=seen, overwrite=overwrite, ttl=ttl, **needs)
    if as_json:
        print_json(_written_object(written))
    if written.live > 1:
        print_text(
            f"dynafast: the {_noun(item)} has {written.live} values now: this one, and those it did not replace. "
            f"To replace them all: {_overwrite_command(item)}",
            err=True,
        )


@click.command()
@key_argument
@_item_option
@read_options
@_atomic_option
@all_option
@json_option
@node_options()
@click.pass_context
def get(
    ctx: click.Context,
    /,
    *,
    key: bytes,
    item: bytes | None,
    atomic: bool,
    every_kind: bool,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
    **needs: Any,
) -> None:
    """Write the value of KEY to stdout, byte for byte.

    On a terminal, control characters are escaped, and a newline follows. If KEY is not found (exit status 1) or has
    values that differ (exit status 3), nothing is written to stdout, and those values are shown on stderr, the oldest
    first. With --json the result is always written to stdout.

    If nothing is found, stderr names the other kinds of key that have this name. --all prints every kind, as one JSON
    object for each value, item and counter.
    """
    if every_kind:
        from dynafast.cli.items import print_every_kind  # here: a plain get starts sooner without it

        refuse_beside_all({"atomic": atomic, "item": item, **needs})
        with open_client(at, timeout) as client:
            is_found = print_every_kind(client, key, as_json=as_json)
        ctx.exit(Exit.DONE if is_found else Exit.NOT_FOUND)
    _check_atomic_options(atomic=atomic, **needs)
    name = key if item is None else item
    with open_client(at, timeout) as client:
        found = _atomic(client, key, item).get(name) if atomic else _ordinary(client, key, item).get(name, **needs)
        if not found:
            if not as_json:
                click.echo("dynafast: not found", err=True)
            mention_others_of_name(client, key, but=kind_of(atomic=atomic, items=False) if item is None else None)
    if as_json:
        print_json(_atomic_object(found) if isinstance(found, AtomicValue) else _found_object(found))
    if not found:
        ctx.exit(Exit.NOT_FOUND)
    if isinstance(found, GetResult) and differ(found.values):
        if not as_json:
            _show_versions(found, item)
        ctx.exit(Exit.SEVERAL_VERSIONS)
    if not as_json:
        value = found.value or b""
        with open_stdout() as out:
            out.write(value)
            if sys.stdout.isatty() and not value.endswith(b"\n"):
                out.write(b"\n")


@click.command()
@optional_key_argument
@_item_option
@click.option("--items", is_flag=True, help="Delete all items of KEY, or a range of them, after confirmation.")
@bound_options
@click.option("--prefix", metavar="P", help="Delete all keys, or with --items all items, that begin with P.")
@click.option("--yes", is_flag=True, help="With --prefix, --items or --all: do not ask.")
@click.option(
    "--overwrite", is_flag=True, help="Of items, also delete earlier values that are out of reach, as for keys."
)
@_context_option
@_r_option
@_pr_option
@write_options
@_atomic_option
@all_option
@_if_version_option
@_fence_option
@json_option
@node_options()
def delete(
    *,
    key: bytes | None,
    item: bytes | None,
    items: bool,
    start: bytes | None,
    stop: bytes | None,
    prefix: str | None,
    yes: bool,
    overwrite: bool,
    atomic: bool,
    every_kind: bool,
    if_version: int | None,
    fence: int | None,
    context: str | None,
    as_json: bool,
    at: tuple[str, ...],
    timeout: float,
    **needs: Any,
) -> None:
    """Delete KEY. With --context, delete only what was read then.

    It is not an error if KEY does not exist. Its items stay. With --prefix, delete many keys, and with --items, many
    items: the command says how many it has found, and asks. If it is interrupted, it can be run again.

    With --prefix, or if nothing is found, stderr names the other kinds of key that are there. --all deletes every kind,
    and asks too. It deletes nothing if the prefix selects a DynamoDB table that has deletion protection.
    """
    if every_kind:
        one_kind = {"atomic": atomic, "item": item, "items": items, "context": context, "if-version": if_version}
        refuse_beside_all({**one_kind, "fence": fence, "overwrite": overwrite, **needs})
    if items and (key is None or item is not None or context is not None):
        raise click.UsageError("--items needs KEY, and takes neither --item nor --context")
    if not items and (start is not None or stop is not None):
        raise click.UsageError("--start and --stop are for a range of items: add --items")
    if not items and ((key is None) == (prefix is None) or (prefix is not None and (context, item) != (None, None))):
        raise click.UsageError("give KEY, perhaps with --item and --context, or --prefix")
    if (items or prefix is not None) and if_version is not None:
        raise click.UsageError("--if-version is for one KEY, not for --prefix or --items")
    _check_atomic_options(atomic=atomic, if_version=if_version, fence=fence, context=context, **needs)
    if overwrite and context is not None:
        raise click.UsageError("give --context or --overwrite, not both")
    if overwrite and not atomic and (items or item is not None):  # any other delete is an overwrite already
        needs["overwrite"] = True
    if atomic:
        needs["fence"] = fence
    seen = parse_context(context)
    with open_client(at, timeout) as client:
        if key is not None and not items and not every_kind:
            result = _delete_one(client, key, item, seen, if_version, needs, atomic=atomic)
        else:
            bounds = {"start": start, "stop": stop, "prefix": os.fsencode(prefix or "")}
            if every_kind:
                deleted = _delete_every_kind(client, key, bounds["prefix"] or b"", ask=not yes)
            elif key is None:
                deleted = _delete_all(client, prefix or "", ask=not yes, atomic=atomic, needs=needs)
            else:
                deleted = _delete_items(
                    (client.atomic if atomic else client).sorted_map(key), bounds, needs, ask=not yes
                )
            result = {"deleted": deleted}
            if not as_json:
                click.echo(f"deleted {deleted}")
        if as_json:
            print_json(result)
        if every_kind or (result["deleted"] and key is not None):
            return
        kind = kind_of(atomic=atomic, items=items or item is not None)
        if key is None:
            mention_others_of_prefix(client, os.fsencode(prefix or ""), but=Space.of(atomic=atomic, items=False))
        elif (item, start, stop, prefix) == (None, None, None, None):
            mention_others_of_name(client, key, but=kind, deleting=True)
        else:
            # Someone who deletes some items must not be told how to delete much more.
            mention_others_of_name(client, key, but=kind)


def _delete_one(
    client: Client,
    key: bytes,
    item: bytes | None,
    context: bytes | None,
    if_version: int | None,
    needs: dict[str, Any],
    *,
    atomic: bool,
) -> dict[str, object]:
    """Delete a key or an item, and return what ``--json`` prints."""
    name = key if item is None else item
    if atomic:
        return {"deleted": _atomic(client, key, item).delete(name, if_version=if_version, fence=needs["fence"])}
    written = _ordinary(client, key, item).delete(name, context=context, **needs)
    return {"deleted": written is not None, **({} if written is None else _written_object(written))}


def _delete_every_kind(client: Client, key: bytes | None, prefix: bytes, *, ask: bool) -> int:
    """Delete all that has the name *key*, or else the *prefix*, after a confirmation if *ask*; return how many."""
    find = partial(keys_under_prefix, client, prefix) if key is None else partial(under_name, client, key)
    tables = [name.decode(errors="replace") for name in table_names(client, prefix)] if key is None else []
    if tables:
        # These take long to load, and need an extra.
        from dynafast.cli.http import needing
        from dynafast.cli.importing import TABLE_PACKAGES
        from dynafast.copies.driver import run

        with needing(TABLE_PACKAGES):
            from dynafast.copies.table_deletion import check_unprotected, delete_tables

        run(check_unprotected(tables), target=client)
    if ask:
        found = [tally(find()), *(f"the DynamoDB table {name!r}" for name in tables)]
        if not any(found):
            return 0
        click.confirm(f"Delete {', '.join(filter(None, found))}?", abort=True, err=True)
    if tables:
        run(delete_tables(tables), target=client)
    return len(tables) + delete_entries(client, find())


def _delete_items(
    items: SortedMap | AtomicSortedMap, bounds: dict[str, Any], needs: dict[str, Any], *, ask: bool
) -> int:
    """Delete a range of items, after a question if *ask*; return how many."""
    if ask:
        if (number := items.count(**bounds, r=needs["r"], pr=needs["pr"])) == 0:
            return 0
        click.confirm(f"Delete {count_text(number, 'item')}?", abort=True, err=True)
    return items.delete_range(**bounds, **needs)


def _delete_all(client: Client, prefix: str, *, ask: bool, atomic: bool, needs: dict[str, Any]) -> int:
    """Delete the keys that begin with *prefix*, after a question if *ask*; return how many."""
    scan = partial(scan_keys, client, prefix, atomic=atomic, r=needs["r"])
    if ask:
        number = sum(1 for _ in scan())
        if number == 0:
            return 0
        keys = count_text(number, "atomic key" if atomic else "key")
        click.confirm(f"Delete {keys} with the prefix {prefix!r}?", abort=True, err=True)
    if atomic:
        return sum(client.atomic.delete(key, fence=needs["fence"]) for key in scan())
    deleted = 0

    def found() -> Iterator[bytes]:
        nonlocal deleted
        for key in scan():
            deleted += 1
            yield key

    client.delete_many(found(), **needs)
    return deleted


def _show_versions(found: GetResult, item: bytes | None) -> None:
    """Show on stderr the beginning of each value, and how to replace them all by one."""
    count = len(found.versions)
    click.echo(f"dynafast: the {_noun(item)} has {count} values, and none has replaced the others:", err=True)
    for version in found.versions:
        click.echo(f"  {_glimpse(version.value, screen_width() - 2)}", err=True)
    print_text(
        "To replace just these, get --json shows them whole, with the context for put --context. "
        f"To replace them all with one: {_overwrite_command(item)}",
        err=True,
    )


def _glimpse(value: bytes, width: int) -> str:
    """Return the beginning of *value* as one line of at most *width* characters, without control characters."""
    text = key_text(value[:width])
    if len(value) <= width and len(text) <= width:
        return text
    end = f"{GAP} ({size_text(len(value))})"
    return text[: width - len(end)] + end


def _found_object(found: GetResult) -> dict[str, object]:
    """Return what ``get --json`` prints."""
    return {
        "found": found.found,
        "versions": [
            {
                "value_b64": base64.b64encode(version.value).decode(),
                "actor": f"{version.actor:016x}",
                "counter": version.counter,
                "time": to_ms(version.time),  # Unix time in milliseconds
                "expires": to_ms(version.end) or None,  # likewise; null: never
            }
            for version in found.versions
        ],
        "context": context_text(found.context),
        "receipt": found.receipt._asdict(),
    }


def _atomic_object(found: AtomicValue) -> dict[str, object]:
    """Return what ``get --atomic --json`` prints. The version is a string, since jq and JavaScript would round it."""
    return {
        "found": found.value is not None,
        "value_b64": None if found.value is None else base64.b64encode(found.value).decode(),
        "version": str(found.version),
        "expires": None if found.expires is None else round(found.expires * 1000),  # Unix time in milliseconds
    }


def _written_object(written: PutResult) -> dict[str, object]:
    """Return what ``put --json`` prints. ``delete --json`` prints it too, if there was something to delete."""
    actor, counter = written.dot
    return {
        "actor": f"{actor:016x}",
        "counter": counter,
        "time": to_ms(written.time),
        "live": written.live,
        "context": context_text(written.context),
        "receipt": written.receipt._asdict(),
    }
