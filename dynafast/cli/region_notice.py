"""Tells the user when a command waits for a region that does not respond, and what to do about it.

Such a command retries for a long time, since a cut may end at any moment. So a thread watches the regions meanwhile.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from dynafast import Client, DynafastError, RefusedError, UnavailableError
from dynafast.advice import Blank
from dynafast.cli.output import warn
from dynafast.cli.pasting import cluster_command
from dynafast.hosts import silent_regions
from dynafast.protocol import all_nodes

LOOK_S = 2.0

# The commands that need the other regions.
_SAVING = ("backup", "export")
_NEEDING = (
    *_SAVING,
    *("restore", "import", "watch", "mirror", "promote", "demote"),
    *("leave", "remove", "weight", "check", "upgrade", "compact"),
)


@contextmanager
def telling_of_regions(client: Client, command: str | None) -> Iterator[None]:
    """Warn once of each outage of a region while *command* runs, and if a node refuses it before the first look."""
    if command is None or command not in _NEEDING:
        yield
        return
    notice = _Notice(client, _remedy(command))
    threading.Thread(target=notice.watch, name="dynafast-regions", daemon=True).start()
    try:
        yield
    except (RefusedError, UnavailableError):
        notice.look()
        raise
    finally:
        notice.ended.set()


def _remedy(command: str) -> str:
    removal = cluster_command("remove", Blank("<HOST>"), "--accept-loss")
    remedy = f"If it is permanently lost, remove each of its hosts: {removal}"
    if command in _SAVING:
        backup = cluster_command("backup", Blank("<DIR>"), "--local")
        return f"To save the ordinary keys of this region meanwhile: {backup}\n{remedy}"
    return remedy


class _Notice:
    """The warnings of one command, which a thread and the command's failure may both cause."""

    def __init__(self, client: Client, remedy: str) -> None:
        self._client = client
        self._remedy = remedy
        self._told: list[str] = []
        self._lock = threading.Lock()
        self.ended = threading.Event()

    def watch(self) -> None:
        while not self.ended.wait(LOOK_S):
            self.look()

    def look(self) -> None:
        # The client has no region in a cluster without regions, or if it has reached no node.
        if self._client._core.region is None:
            return
        # The command itself reports a node that fails.
        with self._lock, suppress(DynafastError):
            silent = silent_regions(all_nodes(self._client.ring()))
            for region in silent:
                if region not in self._told and not self.ended.is_set():
                    warn(f"region {region} is not responding, and this command may need it. {self._remedy}")
            self._told = silent
