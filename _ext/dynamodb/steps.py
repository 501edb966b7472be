"""The steps that `runs` performs. `dynafast.dynamodb.steps` explains them, and builds operations from them.

A step is exempt from the limits on its table unless it says otherwise. So those limits count what an application has
asked for, and never stop the work that completes it, undoes it, or runs in the background.
"""

from collections.abc import Collection, Generator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from dynafast.protocol.prefix_limits import Metering


class Address(NamedTuple):
    """Where an atomic item is: its key, and its name under that key."""

    key: bytes
    name: bytes


@dataclass(slots=True)
class Read:
    """Read an atomic item. The result is ``(value, version)``, or ``(None, 0)``.

    Attributes:
        for_update: a write of the item will follow, which then takes only one round trip between the nodes.
        is_counted: whether it counts against the limits on its table, which may refuse it.
    """

    address: Address
    for_update: bool = False
    is_counted: bool = False


@dataclass(slots=True)
class Write:
    """Set an atomic item, or delete it if *value* is None.

    The result is None if the item does not have *version*. Otherwise it is the new version, or 0 after a deletion.

    Attributes:
        version: the version that the item must have; 0: it must be absent; None: any.
        ttl: seconds after which the value expires; None: never.
    """

    address: Address
    value: bytes | None
    version: int | None
    ttl: float | None = None
    metering: Metering = Metering.EXEMPT


@dataclass(slots=True)
class ReadRange:
    """Read one page of the atomic items of a key whose names are at least *start* and less than *stop*.

    The result is ``(rows, cursor)``, with at most *limit* rows of ``(name, value, version)``. Unless the cursor is
    None, the same step with that cursor reads on. A page may be short, or empty, and still have a cursor.

    Attributes:
        ahead: other keys, at most `AHEAD_MAX_COUNT`, that will be read next unless they are empty.
        empty: the driver sets it to those of them that had no items during this step. It may leave any of them out.
    """

    key: bytes
    start: bytes
    stop: bytes | None
    limit: int
    reverse: bool = False
    cursor: Any = None
    ahead: Sequence[bytes] = ()
    empty: Collection[bytes] = ()
    metering: Metering = Metering.EXEMPT


@dataclass(slots=True)
class ReadAll:
    """Perform reads concurrently. The result lists their results; or the first one's error is raised.

    They share one call of the client, so each costs about half as much as in a `Together`.
    """

    reads: Sequence[Read | ReadRange]


@dataclass(slots=True)
class Follow:
    """Wait for the next page of the change feed, about a second at most, for the atomic items of keys with *prefix*.

    The result is ``(changes, cursor)``, with changes of ``(address, value or None)``. The same step reads on, unless it
    has failed. A new one resumes from a cursor. Without one, its first page comes at once, and marks the beginning.

    Attributes:
        consumer: what the driver keeps between pages.
    """

    prefix: bytes
    cursor: bytes | None = None
    consumer: Any = None


@dataclass(slots=True)
class Pause:
    """Wait for at least so many seconds."""

    seconds: float


@dataclass(slots=True)
class Together:
    """Run operations concurrently, each to its end. The result lists their results; or the first one's error is raised.

    "First" goes by the order of *operations*. An error never cancels the others.
    """

    operations: list[Operation[Any]]


@dataclass(slots=True)
class InTurn:
    """Run an operation after those that this gateway has queued for the same item, and return its result.

    This only avoids conflicts: correctness does not depend on it.
    """

    address: Address
    operation: Operation[Any]


@dataclass(slots=True)
class Start:
    """Start an operation that nobody waits for. Its `DynafastError` or `ApiError` is dropped.

    The result is False if it was not started: the driver runs nothing in the background, or too much already.

    Attributes:
        items: an `InTurn` for one of these waits until the operation has ended.
    """

    operation: Operation[Any]
    items: Collection[Address] = ()


type Step = Read | Write | ReadRange | ReadAll | Follow | Pause | Together | InTurn | Start
type Operation[T] = Generator[Step, Any, T]
