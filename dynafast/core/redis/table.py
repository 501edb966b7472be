"""The command table: one row per command, with its arity, flags, key positions and handler.

Validation, transactions, permissions, ``COMMAND``, the reference page and the differential test all read these rows.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from dynafast._ext.data.values import CommandError, UnsupportedError, register, shown
from dynafast._ext.wire.resp import run_directly
from dynafast.core.redis.replies import Reply, Shape, in_shape, wrong_arity

# Flags are plain integers: they are tested for every command, and `enum.Flag` is slow.
READ = 1  # reads keys and changes none
WRITE = 2  # needs a token that may write
LWW = 4  # also served on database 0 of ``--resp``, where the last write wins
COLLECTIONS = 8  # works on a hash, set, sorted set or list
RANDOM = 16  # the handler gets a random seed as its last argument
NO_MULTI = 32  # cannot be part of a transaction
NO_AUTH = 64  # may be sent before the client has authenticated
PUBSUB = 128  # the key positions name channels
PATTERNS = 256  # with `PUBSUB`: they name patterns of channels
SUBSCRIBED = 512  # may be sent on a RESP2 connection that has subscriptions
INDEPENDENT = 1024  # treats each of its keys by itself, so it may name several although they are not atomic together

Words = list[bytes]


class Kind(Enum):
    """How the handler of a command is called."""

    KEY = auto()  # (Value, arguments after the key) -> reply, at the node that coordinates the key
    KEYS = auto()  # (arguments) -> `Spread`
    SCRIPT = auto()  # (arguments) -> `dynafast.core.redis.scripting.Call`
    STEPS = auto()  # (Session, arguments) -> `Steps`
    CONTROL = auto()  # (Session, arguments) -> `Plan`; a transaction does not queue it
    NODE = auto()  # (Session, arguments) -> reply


class Positions(NamedTuple):
    """Where the keys of a command are, counted from its name as in ``COMMAND INFO``.

    Attributes:
        first: position of the first key; 0: there is none at a fixed position.
        last: position of the last key; -1: the last word.
        step: distance between two keys.
        counted: position of a word that says how many keys follow it; 0: there is none.
    """

    first: int = 0
    last: int = 0
    step: int = 0
    counted: int = 0


NO_KEYS, ONE_KEY, ALL_KEYS = Positions(), Positions(1, 1, 1), Positions(1, -1, 1)


class Spread(NamedTuple):
    """A command as operations on single keys: (key, operation) pairs, and the function that joins their replies."""

    operations: list[tuple[bytes, Words]]
    join: Callable[[list[Reply]], Reply]


@dataclass(frozen=True, slots=True)
class Command:
    """One row of the table.

    Attributes:
        name: in capitals; that of a subcommand has two words.
        syntax: the arguments. ``[a]`` is optional, ``[a ...]`` repeats, ``a|b`` and ``(a b)|c`` are alternatives.
        arity: the number of words including the name; negative: at least that many.
        shape: gives the reply its RESP3 types.
        family: the module that defines the command.
    """

    name: bytes
    syntax: str
    arity: int
    flags: int
    keys: Positions
    kind: Kind
    handler: Callable[..., Any]
    shape: Shape | None
    summary: str
    family: str
    subcommands: dict[bytes, Command] = field(default_factory=dict)

    def takes(self, count: int) -> bool:
        """Whether the command may have *count* words."""
        return count == self.arity or 0 < -self.arity <= count

    def keys_in(self, words: Words) -> Words:
        """Return the keys or channels that *words* name."""
        first, last, step, counted = self.keys
        if counted:
            count = words[counted]
            return words[counted + 1 :][: int(count)] if count.isdigit() and len(count) < 20 else []
        return words[first : last + 1 or None : step] if first else []


COMMANDS: dict[bytes, Command] = {}  # what clients may send
OPERATIONS: dict[bytes, Command] = {}  # what a CHANGE may run on a key: the commands of `Kind.KEY`, and internal ones

# Commands of Redis that are left out on purpose, by reason.
REFUSED = {
    "blocking commands are not supported": "BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN WAIT",
    "streams are not supported": (
        "XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD XREADGROUP XREVRANGE XSETID XTRIM"
    ),
    "it writes across keys, and several keys cannot be changed atomically": (
        "BITOP COPY MOVE PFMERGE RENAME RENAMENX SDIFFSTORE SINTERSTORE SMOVE SUNIONSTORE SWAPDB ZDIFFSTORE"
        " ZINTERSTORE ZRANGESTORE ZUNIONSTORE"
    ),
}
_REASONS = {name.encode(): reason for reason, names in REFUSED.items() for name in names.split()}


def command[Handler: Callable[..., Any]](
    usage: str,
    arity: int,
    flags: int = 0,
    *,
    kind: Kind = Kind.KEY,
    keys: Positions | None = None,
    shape: Shape | None = None,
    internal: bool = False,
    each: bytes | None = None,
    family: str | None = None,
    **bound: object,
) -> Callable[[Handler], Handler]:
    """Add a row to the table. The first line of the handler's docstring is the summary.

    Args:
        usage: the name and the syntax. A subcommand is named ``CONTAINER|SUBCOMMAND``.
        arity: see `Command`.
        flags: those above.
        kind: how the handler is called.
        shape: see `Command`.
        keys: by default one key for `Kind.KEY`, all arguments for `Kind.KEYS`, and otherwise none.
        internal: an operation on one key that nodes use, and that Redis clients cannot send in this form.
        each: the operation that a command of `Kind.KEYS` runs on each key, if connections can do that themselves.
        family: see `Command`; by default the module of the handler.
        bound: keyword arguments for the handler, so that variants of a command can share it.
    """
    name, _, syntax = usage.partition(" ")
    container, _, subcommand = name.encode().partition(b"|")

    def add(handler: Handler) -> Handler:
        row = Command(
            name.replace("|", " ").encode(),
            syntax,
            arity,
            flags,
            keys or {Kind.KEY: ONE_KEY, Kind.KEYS: ALL_KEYS}.get(kind, NO_KEYS),
            kind,
            partial(handler, **bound) if bound else handler,
            shape,
            (handler.__doc__ or "").partition("\n")[0],
            family or handler.__module__.rpartition(".")[2],
        )
        if subcommand:
            if container not in COMMANDS:
                COMMANDS[container] = Command(container, "", -2, 0, NO_KEYS, kind, handler, None, "", row.family)
            COMMANDS[container].subcommands[subcommand] = row
        elif not internal:
            COMMANDS[container] = row
        if kind is Kind.KEY:
            OPERATIONS[container] = row
            words = abs(arity) - (not flags & RANDOM)  # without the key; with a seed in its place
            uses_collections = bool(flags & COLLECTIONS)
            register(container, row.handler, words if arity > 0 else -words, uses_collections=uses_collections)
        if each or (kind is Kind.KEY and not (internal or shape or flags & (RANDOM | COLLECTIONS))):
            run_directly(container, arity, reads=bool(flags & READ), lww=bool(flags & LWW), each=each)
        elif kind is Kind.KEY and flags & READ and not (internal or flags & RANDOM):
            typed = None if shape is None else partial(in_shape, shape)
            run_directly(container, arity, reads=True, lww=False, only_at_once=True, shape=typed)
        return handler

    return add


def find(words: Words) -> Command:
    """Return the row of a command. Raises CommandError if it is unknown or has the wrong number of words."""
    name = words[0].upper()
    row = COMMANDS.get(name)
    if row is None:
        if name in _REASONS:
            raise UnsupportedError(f"'{shown(name).lower()}' is refused: {_REASONS[name]}")
        raise CommandError(f"unknown command '{shown(words[0])}'")
    if row.subcommands and len(words) > 1:
        known = row.subcommands
        row = known.get(words[1].upper())
        if row is None:
            supported = b", ".join(sorted(known)).decode()
            raise CommandError(f"unknown subcommand '{shown(words[1])}': {name.decode()} supports {supported}")
    if not row.takes(len(words)):
        raise wrong_arity(row.name.decode().replace(" ", "|"))
    return row


def rows() -> list[Command]:
    """Return all commands and subcommands that can be run, sorted by name."""
    found = [row for top in COMMANDS.values() for row in (top, *top.subcommands.values())]
    return sorted((row for row in found if not (row.subcommands and row.arity == -2)), key=lambda row: row.name)
