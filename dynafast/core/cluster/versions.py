"""The version of a member entry, which counts two things since its node's start.

The low bits count *changes*, such as a seat that has moved. The high bits count *milestones*, which change nothing
else (`dynafast.core.membership.milestones`). Both raise the version, so it orders the entries of one start.
"""

from dynafast.core.cluster.entries import Entry

MILESTONE = 2**32  # what a milestone adds to the version


def changes_of(entry: Entry) -> int:
    """Return the version of an entry without its milestones."""
    return entry.version % MILESTONE


def is_unchanged(entry: Entry, before: Entry | None) -> bool:
    """Whether an entry differs from an earlier one of its node only by milestones."""
    return before is not None and _without_milestones(entry) == _without_milestones(before)


def _without_milestones(entry: Entry) -> tuple[object, ...]:
    return entry.incarnation, entry.generation, changes_of(entry), entry.status
