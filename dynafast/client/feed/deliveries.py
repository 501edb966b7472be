"""What a consumer will deliver with its next page, and what it has delivered lately."""

from typing import Any

from dynafast._ext.client.changes import DeliveredTags, changes_of
from dynafast.client.feed.pages import Change, change_of
from dynafast.client.results import Version
from dynafast.client.strays import Strays

REMEMBERED_SIZE = 16 * 1024 * 1024  # bytes of memory for each of the two generations of delivered tags


class Deliveries:
    """The next page, and the tags of earlier ones. The *strays* are never delivered.

    Attributes:
        states: the stored keys of the next page, each with its state.
        moved: whether the cursor has moved since the last page.
        tags: those of the last deliveries, by which duplicates are dropped.
    """

    def __init__(self, strays: Strays) -> None:
        self._strays = strays
        self.states: list[tuple[bytes, list[Any]]] = []
        self.moved = False
        self.tags = DeliveredTags(REMEMBERED_SIZE)

    def take(self, before: bytes, after: bytes) -> list[Change]:
        """Return the changes of the page between two cursors. Only the last change may resume behind the page."""
        states, self.states, self.moved = self.states, [], False
        if strays := self._strays:
            start = strays.start
            states = [one for one in states if not (one[0].startswith(start) and strays.has(one[0], one[1][1]))]
        changes = changes_of(states[:-1], before, Change, Version, change_of)
        changes += changes_of(states[-1:], after, Change, Version, change_of)
        return changes
