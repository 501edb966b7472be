"""Which data format a node stores, and how far it has come in switching to the new one (docs/operations/upgrade.md).

Format 3 adds collections, and under `RESERVED_PREFIX` items and Redis databases. A release that knows only format 2
would misread them.
"""

from enum import IntEnum

from dynafast.storage.interface import FORMAT_KEY, NEW_FORMAT, Batch, Family, Store

_ENABLED = b"format.enabled"


class Stage(IntEnum):
    """The stages of the switch, in order. No node enters a stage before all members have reached the one before."""

    OLD = 0
    RESERVED = 1  # refuses keys with the reserved prefix; this stage is not stored, and ends with a restart
    RAISED = 2  # the store has the new format, and nodes that do not know it are refused: there is no way back
    ENABLED = 3  # clients may use what the new format adds


def load_stage(store: Store) -> Stage:
    """Return the stage that a store remembers."""
    if store.read(Family.META, FORMAT_KEY) != b"%d" % NEW_FORMAT:
        return Stage.OLD
    return Stage.RAISED if store.read(Family.META, _ENABLED) is None else Stage.ENABLED


def save_stage(store: Store, stage: int) -> None:
    """Store a stage, if it is one of those that last. The caller syncs. Raises StoreError."""
    if stage >= Stage.RAISED:
        batch = Batch()
        batch.put(Family.META, FORMAT_KEY, b"%d" % NEW_FORMAT)
        if stage >= Stage.ENABLED:
            batch.put(Family.META, _ENABLED, b"")
        store.write(batch)
