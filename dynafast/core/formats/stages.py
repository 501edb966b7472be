"""Which data format a node stores, and how far it has come in switching to the newest (docs/operations/upgrade.md).

Format 3 adds collections. It also adds items and Redis databases, whose keys begin with `RESERVED_PREFIX`. Format 4
adds the ranks of overwrites and touches to records. Format 5 adds versions that are ranked once, whose floors have
names. A release that knows only an earlier format would misread them.

To learn whether a feature is available, compare the coordinator's ``enabled_format`` with one of the formats in
`dynafast.limits`. Its ``stored_format`` decides how keys are read, since a peer may have enabled that one already.
"""

from enum import IntEnum

from dynafast.storage.interface import FORMAT_KEY, Batch, Family, Store

_ENABLED = b"format.enabled"  # has the number of the format that is enabled; releases of format 3 leave it empty


class FormatStage(IntEnum):
    """The stages of the switch, in order. No node enters a stage before all members have reached the one before."""

    OLD = 0
    RESERVED = 1  # refuses keys with the reserved prefix; this stage is not stored, and ends with a restart
    RAISED = 2  # the store has format 3, and nodes that do not know it are refused: there is no way back
    ENABLED = 3  # clients may use what format 3 adds
    RAISED_4 = 4  # the same two stages for each later format
    ENABLED_4 = 5
    RAISED_5 = 6
    ENABLED_5 = 7

    @property
    def stored(self) -> int:
        """The format of the store."""
        return 2 + (self >= FormatStage.RAISED) + (self >= FormatStage.RAISED_4) + (self >= FormatStage.RAISED_5)

    @property
    def enabled(self) -> int:
        """The format in which the node writes."""
        return 2 + (self >= FormatStage.ENABLED) + (self >= FormatStage.ENABLED_4) + (self >= FormatStage.ENABLED_5)


NEWEST_STAGE = max(FormatStage)


def load_stage(store: Store) -> FormatStage:
    """Return the stage that a store remembers."""
    stored, enabled = store.read(Family.META, FORMAT_KEY), store.read(Family.META, _ENABLED)
    stored_number, enabled_number = int(stored or 2), 2 if enabled is None else int(enabled or 3)
    stage = max(stage for stage in FormatStage if stage.stored <= stored_number and stage.enabled <= enabled_number)
    return FormatStage.OLD if stage == FormatStage.RESERVED else stage


def save_stage(store: Store, stage: int) -> None:
    """Store a stage, if it is one that survives a restart. The caller syncs. Raises StoreError."""
    if stage >= FormatStage.RAISED:
        known = FormatStage(min(stage, NEWEST_STAGE))
        batch = Batch()
        batch.put(Family.META, FORMAT_KEY, b"%d" % known.stored)
        if known >= FormatStage.ENABLED:
            batch.put(Family.META, _ENABLED, b"%d" % known.enabled)
        store.write(batch)
