"""Counts by prefix the keys that a dry run would add, change and delete, in bounded memory.

May not: touch a socket, a clock or a random source; wait.
"""

import re
from collections import Counter

from dynafast.copies.results import PrefixChanges
from dynafast.copies.scope import selecting_name

# So many prefixes are counted by themselves, and so many names that have no further separator.
PREFIXES_MAX_COUNT = 100
NAMES_MAX_COUNT = 20
_SEPARATOR = re.compile(rb"[/:]")


class Preview:
    """The changes below a *prefix*. Each counts for its name up to the next ``/`` or ``:``, or for all of it."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._prefixes: dict[bytes, Counter[str]] = {}
        self._names: dict[bytes, Counter[str]] = {}
        self._others: Counter[str] = Counter()

    def count(self, stored_key: bytes, change: str) -> None:
        """Count a key or an item that would be "added", "changed" or "deleted"."""
        name = selecting_name(stored_key)
        groups, most = self._names, NAMES_MAX_COUNT
        if separator := _SEPARATOR.search(name, len(self._prefix) + 1):
            name = name[: separator.end()]
            groups, most = self._prefixes, PREFIXES_MAX_COUNT
        if name not in groups and len(groups) < most:
            groups[name] = Counter()
        groups.get(name, self._others)[change] += 1

    def changes(self) -> tuple[PrefixChanges, ...]:
        """Return the counts in the order of the prefixes, and last those that are beyond the limits."""
        groups: list[tuple[bytes | None, Counter[str]]] = [*sorted((self._prefixes | self._names).items())]
        groups.append((None, self._others))
        return tuple(PrefixChanges(name, one["added"], one["changed"], one["deleted"]) for name, one in groups if one)
