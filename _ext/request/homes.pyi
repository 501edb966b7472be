from typing import final

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Handler

__all__ = ["Homes"]

@final
class Homes:
    distant: frozenset[Peer]
    lease_ns: int
    def __init__(self, table: Handler) -> None: ...
    @property
    def tenures(self) -> bytearray: ...
    def own(self) -> set[int]: ...
