"""What a consumer will deliver with its next page, and what it has delivered lately.

Each write is in several logs. A *tag* identifies the state of a key, so a log's entry can be skipped if its tag is that
of the key's last delivery. Forgetting a tag only causes a duplicate.
"""

from typing import Any

from dynafast.client.feed.pages import Change, change_of

REMEMBERED_SIZE = 16 * 1024 * 1024  # bytes of memory for each of the two generations of delivered tags
TAG_SIZE = 150  # of one of them, without its key


class Deliveries:
    """The next page, and the tags of earlier ones.

    Attributes:
        states: the stored keys of the next page, each with its state.
        moved: whether the cursor has moved since the last page.
    """

    def __init__(self) -> None:
        self.states: list[tuple[bytes, list[Any]]] = []
        self.moved = False
        self._tags: dict[bytes, int] = {}
        self._older_tags: dict[bytes, int] = {}
        self._size = 0  # of `_tags`

    def has(self, key: bytes, tag: int | None) -> bool:
        """Whether the last delivery of a key is known to have had *tag*."""
        last = self._tags.get(key)
        return tag is not None and tag == (self._older_tags.get(key) if last is None else last)

    def remember(self, key: bytes, tag: int) -> None:
        """Note the tag of a delivery."""
        if self._size > REMEMBERED_SIZE:
            self._older_tags, self._tags, self._size = self._tags, {}, 0
        if key not in self._tags:
            self._size += TAG_SIZE + len(key)
        self._tags[key] = tag

    def take(self, before: bytes, after: bytes) -> list[Change]:
        """Return the changes of the page between two cursors. Only the last change may resume behind the page."""
        states, self.states, self.moved = self.states, [], False
        changes = [change_of(key, state, before) for key, state in states[:-1]]
        return changes + [change_of(key, state, after) for key, state in states[-1:]]
