"""Lets the kinds of key look like one store: the option ``--all``, and what a command says of the other kinds.

A command on a prefix always names those that it has left. One on a name does so if it has found nothing. The hints
go to stderr, and change no exit status.
"""

import os
from collections import Counter
from collections.abc import Iterable, Mapping

import click

from dynafast import Client
from dynafast.cli.output import note
from dynafast.cli.pasting import cluster_command
from dynafast.client.kinds import Entry, Kind, Space, probe_name, probe_prefix
from dynafast.text.advice import Blank
from dynafast.text.wording import count_text

LOOK_S = 2.0  # a hint must not hold up the command for long
NAME_SHOWN_MAX = 100

_NOUNS = {
    Kind.ORDINARY: "ordinary key",
    Kind.ITEM: "item",
    Kind.COUNTER: "counter",
    Kind.ATOMIC: "atomic key",
    Kind.COLLECTION: "Redis collection",
    Kind.ATOMIC_ITEM: "atomic item",
}
# What has the name, and the commands that read and that delete it.
_OF_NAME = {
    Kind.ORDINARY: ("an ordinary key has this name", "get", "delete"),
    Kind.ITEM: ("this key has items", "items", "delete --items"),
    Kind.COUNTER: ("a counter has this name", "counter value", "delete --items"),
    Kind.ATOMIC: ("an atomic key has this name", "get --atomic", "delete --atomic"),
    Kind.COLLECTION: ("a Redis collection has this name", None, "delete --atomic"),
    Kind.ATOMIC_ITEM: ("this key has atomic items", "items --atomic", "delete --atomic --items"),
}
# What has the prefix, and the flags that select it.
_OF_PREFIX = {
    Space.ORDINARY: ("ordinary keys", []),
    Space.ITEMS: ("items or counters", ["--items"]),
    Space.ATOMIC: ("atomic keys", ["--atomic"]),
    Space.ATOMIC_ITEMS: ("atomic items", ["--atomic", "--items"]),
    Space.OTHER_DATABASES: ("keys of Redis's databases 1 to 15", ["--all"]),
    Space.TABLES: ("DynamoDB tables", ["--all"]),
}

all_option = click.option(
    "--all",
    "every_kind",
    is_flag=True,
    help="Every kind: ordinary and atomic keys, their items, counters, and all Redis databases."
    " A prefix also selects DynamoDB tables, by their names.",
)


def refuse_beside_all(options: Mapping[str, object]) -> None:
    """Raise UsageError if any of these *options* is given, which apply to one kind only."""
    for name, value in options.items():
        if value is not None and (value is not False or name == "sloppy"):
            raise click.UsageError(f"--all covers every kind of key, and --{name} is for one: leave out either")


def kind_of(*, atomic: bool, items: bool) -> Kind:
    """Return the kind that a command's flags select."""
    if items:
        return Kind.ATOMIC_ITEM if atomic else Kind.ITEM
    return Kind.ATOMIC if atomic else Kind.ORDINARY


def tally(entries: Iterable[Entry]) -> str:
    """Return how many entries of each kind there are, such as "1 atomic key, 2 items"; empty if there are none."""
    counts = Counter((entry.kind, entry.database > 0) for entry in entries)
    return ", ".join(
        count_text(count, _NOUNS[kind]) + " in Redis's databases 1 to 15" * is_elsewhere
        for (kind, is_elsewhere), count in counts.items()
    )


def mention_others_of_name(client: Client, key: bytes, *, but: Kind | None, deleting: bool = False) -> None:
    """Say what else has the name *key*, each with the command that reads it, or if *deleting*, that deletes it."""
    for entry in probe_name(client, key, LOOK_S):
        sentence, reads, deletes = _OF_NAME[entry.kind]
        if entry.database:
            sentence, reads, deletes = f"Redis's database {entry.database} has this name", "get --all", "delete --all"
        elif entry.kind is but:
            continue
        name = _word(key, "KEY")
        if deleting:
            note(
                f"dynafast: {sentence}, which this delete does not cover: {cluster_command(*deletes.split(), key=name)}"
            )
        elif reads is None:
            note(f"dynafast: {sentence}, which a Redis client can read")
        else:
            window = ["--window", f"{entry.window:.15g}"] if entry.window else []
            note(f"dynafast: {sentence}: {cluster_command(*reads.split(), *window, key=name)}")


def mention_others_of_prefix(client: Client, prefix: bytes, *, but: Space) -> None:
    """Say what else has a prefix, or may have it, each with the variant of the present command that reaches it."""
    verb = click.get_current_context().command.name or ""
    where = "with this prefix" if prefix else "in the cluster"
    selection = ["--prefix", _word(prefix, "P")] if prefix or verb == "delete" else []
    found, is_complete = probe_prefix(client, prefix, LOOK_S)
    unknown = []
    for space, (plural, flags) in _OF_PREFIX.items():
        if space is but:
            continue
        if space in found:
            # For delete, --items means those of one key.
            reaching = ["--all"] if verb == "delete" and "--items" in flags else flags
            note(f"dynafast: {verb} has left out the {plural} {where}: {cluster_command(verb, *reaching, *selection)}")
        elif not is_complete:
            unknown.append(plural)
    if unknown:
        plurals = ", ".join(unknown)
        note(f"dynafast: {verb} has left out any {plurals} {where}: {cluster_command(verb, '--all', *selection)}")


def _word(name: bytes, placeholder: str) -> str:
    """Return a key as a word of a command, or the *placeholder* if it is not fit to be printed."""
    text = os.fsdecode(name)
    return text if text.isprintable() and len(text) <= NAME_SHOWN_MAX else Blank(placeholder)
