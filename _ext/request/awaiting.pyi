from dynafast._ext.request.coordinator import Coordinator
from dynafast._ext.request.view import Peer

__all__ = ["leave_silent", "note_awaited"]

def note_awaited(table: Coordinator) -> None: ...
def leave_silent(table: Coordinator, peer: Peer) -> None: ...
