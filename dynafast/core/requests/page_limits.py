"""Applies the limits on prefixes to the pages of scans, which count by the records that they read."""

from typing import NamedTuple

from dynafast._ext.wire.connection import Connection
from dynafast._ext.wire.gate import Gate
from dynafast._ext.wire.resp import RespConnection


class PageCharge(NamedTuple):
    """A page that a limit covers.

    Attributes:
        most: how many records it should read at most.
    """

    gate: Gate
    prefix: bytes
    most: int

    def settle(self, records: int, size: int) -> None:
        """Count what the page has read, and the bytes that it returns."""
        self.gate.charge(self.prefix, records, 0, size)


def admit_page(gate: Gate | None, connection: Connection, prefix: bytes, *, is_first: bool) -> PageCharge | None:
    """Admit a page of the keys with *prefix*. Return None if no limit covers it. Raises ThrottledError.

    A Redis command may need several pages, and cannot wait between them. So only its first page can be refused.
    The connection of a FLUSHDB has no gate, since deletes always pass.
    """
    is_redis = isinstance(connection, RespConnection)
    if gate is None or (isinstance(connection, RespConnection) and connection.gate is None):
        return None
    most = gate.page_count(prefix)
    if not most:
        return None
    may_refuse = is_first if is_redis else connection.role == "client"
    if may_refuse and (refusal := gate.admit_all([(prefix, 1, 0, 0)], is_bulk=True)):
        raise refusal
    return PageCharge(gate, prefix, most)
