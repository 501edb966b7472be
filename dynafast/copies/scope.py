"""Which keys and tables of a copy a restore or an import takes, and the names that it gives them.

May not: touch a socket, a clock or a random source; wait.
"""

from dataclasses import dataclass

from dynafast._ext.keys import item_key
from dynafast._ext.states import StatePage
from dynafast.client.feed.pages import names_of
from dynafast.copies.states import stored_key_text, stored_prefixes
from dynafast.dynamodb.layout import is_table_name
from dynafast.errors import BadRequestError
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX, database_prefix
from dynafast.protocol.limits import KEY_MAX


def selecting_name(stored_key: bytes) -> bytes:
    """Return the name by which a prefix selects a stored key. An item of the empty key goes by its own name."""
    key, item, _, _ = names_of(stored_key)
    return key or item or b""


@dataclass(frozen=True, slots=True)
class Scope:
    """A choice among the keys of every kind, and among the DynamoDB tables. A table goes by its name.

    Attributes:
        prefix: what the chosen names begin with.
        excluded: what they do not begin with, neither in the copy nor once they are renamed.
        renaming: a beginning of *prefix*, and what replaces it in each name.
        table: the only table that is chosen.
        new_name: the name that this table gets.
    """

    prefix: bytes = b""
    excluded: tuple[bytes, ...] = ()
    renaming: tuple[bytes, bytes] | None = None
    table: str | None = None
    new_name: str | None = None

    def has_key(self, stored_key: bytes) -> bool:
        """Whether a key or an item is chosen."""
        return not (self.prefix or self.excluded) or self._has(selecting_name(stored_key))

    def has_table(self, name: str | None) -> bool:
        """Whether a table is chosen. None stands for the gateway's janitor, which never is."""
        return name is not None and self._has(name.encode()) and self.table in (None, name)

    def _has(self, name: bytes) -> bool:
        is_excluded = name.startswith(self.excluded) or self._renamed(name).startswith(self.excluded)
        return name.startswith(self.prefix) and not is_excluded

    def chosen(self, page: StatePage) -> StatePage:
        """Return the states of a page whose keys are chosen."""
        if self.prefix:
            page = page.split(stored_prefixes(self.prefix))[0]
        elif not self.excluded:
            return page
        keys = page.keys()
        return page.without({key for key in keys if not self.has_key(key)})

    def in_target(self) -> Scope:
        """Return the scope of the cluster's keys and tables that the chosen ones replace."""
        if self.renaming is None:
            return self
        # If an exclusion is shorter than the prefix, it covers all of the new prefix too.
        within = [max(one, self.prefix) for one in self.excluded if self._overlaps(one)]
        return Scope(self._renamed(self.prefix), (*self.excluded, *map(self._renamed, within)))

    def _overlaps(self, prefix: bytes) -> bool:
        return prefix.startswith(self.prefix) or self.prefix.startswith(prefix)

    def new_key(self, stored_key: bytes) -> bytes:
        """Return the stored key that a chosen one gets. Raises BadRequestError if no key can have that name."""
        key, item, is_atomic, database = names_of(stored_key)
        name = self._renamed(key or item or b"")
        if item is None:
            renamed = database_prefix(database) + name
        else:
            renamed = item_key(name, item) if key else item_key(key, name)
        if is_atomic:
            renamed = ATOMIC_PREFIX + renamed
        if len(renamed) > KEY_MAX or name.startswith((ATOMIC_PREFIX, RESERVED_PREFIX)):
            shown = stored_key_text(stored_key)
            raise BadRequestError(f"the new name of {shown:.200} is reserved or too long: choose another with --as")
        return renamed

    def new_table(self, name: str) -> str:
        """Return the name that a chosen table gets. Raises BadRequestError if no table can have that name."""
        renamed = self.new_name or self._renamed(name.encode()).decode(errors="replace")
        if renamed != name and not is_table_name(renamed):
            raise BadRequestError(
                f"the table {name!r} cannot be named {renamed!r}: choose another prefix with --as,"
                f" or leave the table out with --exclude {name}"
            )
        return renamed

    def _renamed(self, name: bytes) -> bytes:
        if self.renaming is None:
            return name
        old, new = self.renaming
        return new + name.removeprefix(old)
