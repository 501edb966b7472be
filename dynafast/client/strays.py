"""Leaves out the rows of DynamoDB tables that nodes list for a prefix, although it does not select their tables.

Nodes compare the prefix with stored keys. See `dynafast.protocol.tables` for the rule, and why the client applies it.
"""

from dynafast._ext.keys import items_prefix, split_item
from dynafast._ext.states import StatePage
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.protocol.tables import JANITOR_KEY, ends_before_id, is_row


class Strays:
    """The rows that a plain prefix matches by accident. It is false if there can be none.

    Attributes:
        start: what their stored keys begin with. Most keys can be passed by that alone.
    """

    __slots__ = ("_are_possible", "start")

    def __init__(self, prefix: bytes) -> None:
        self.start = ATOMIC_PREFIX + items_prefix(prefix)
        self._are_possible = bool(ends_before_id(prefix) or (prefix and JANITOR_KEY.startswith(prefix)))

    def __bool__(self) -> bool:
        return self._are_possible

    def has(self, stored_key: bytes, value: bytes | None) -> bool:
        """Whether a stored key with this value is one of them. None stands for a deletion."""
        names = split_item(stored_key) if self._are_possible and stored_key.startswith(self.start) else None
        return names is not None and is_row(*names, value)

    def removed_from(self, page: StatePage) -> StatePage:
        """Return a page without them."""
        rows = page.split((self.start,))[0].rows() if self._are_possible else []
        keys = {key for key, *_, values in rows if self.has(key, values[-1][1] if values else None)}
        return page.without(keys) if keys else page
