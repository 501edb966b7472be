"""What disks have lost of one key, and when its replicas had it again. Excuses use that to name writes and a period."""

from collections.abc import Collection
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from dynafast._ext.data.record import Record
from dynafast.sim.checks.writes import Write

Context = dict[int, int]  # actor -> counter


class Cause(Enum):
    """Why a disk has lost a record, or its latest state."""

    DISK = auto()  # the disk or the record is destroyed. Its node never responds as if it had it
    UNSYNCED = auto()  # a power cut in durability ``group``, where no acknowledgement relies on what it takes
    TAIL = auto()  # a power cut in durability ``interval``
    RESTORE = auto()  # an old copy of the data directory that has gone undetected


SILENT = (Cause.TAIL, Cause.RESTORE)  # the node keeps its seats, so a later quorum can miss what it had acknowledged
ACKNOWLEDGED = (Cause.DISK, *SILENT)  # these can take what a node had acknowledged


def context_of(record: Record) -> Context:
    """Return what a record covers."""
    return {actor: counter for actor, counter, _ in record.context}


class Loss(NamedTuple):
    """The record on the machine *host* covered *had*, and since *at_ns* covers only *kept*."""

    cause: Cause
    host: str
    at_ns: int
    had: Context
    kept: Context

    def took(self, write: Write) -> bool:
        """Whether the disk has lost a copy of a write."""
        dots = [*write.dots, *(dot for dot, _ in write.copies)]
        return any(self.kept.get(actor, 0) < counter <= self.had.get(actor, 0) for actor, counter in dots)


class Restore(NamedTuple):
    """An undetected old copy of a data directory: its host's label, when it started, and the object keys it changed."""

    label: str
    at_ns: int
    keys: frozenset[bytes]


@dataclass(slots=True)
class Losses:
    """The losses of one key, oldest first.

    Attributes:
        shared: when all seats had which context, since the first of the *events*.
        given_up: copies that a node has deleted because a corrupt file spans them. It pushes them to the other seats
            first, so these explain only a receipt that counts such a copy.
    """

    events: list[Loss] = field(default_factory=list)
    shared: list[tuple[int, Context]] = field(default_factory=list)
    given_up: list[Loss] = field(default_factory=list)

    def of(self, write: Write, causes: Collection[Cause]) -> list[Loss]:
        """Return the losses with one of these *causes* that have taken a copy of a write."""
        return [loss for loss in self.events if loss.cause in causes and loss.took(write)]

    def is_repaired(self, loss: Loss, write: Write, by_ns: int) -> bool:
        """Whether all seats have had a write at some moment between a loss and *by_ns*."""
        return any(
            context.get(actor, 0) >= counter
            for at_ns, context in self.shared
            if loss.at_ns < at_ns < by_ns
            for actor, counter in write.dots
        )
