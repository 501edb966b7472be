"""Tells the user when a command waits for a region that does not respond, and what to do about it.

Such a command retries for a long time, since a cut may end at any moment. So a thread watches the regions meanwhile.
"""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

import click

from dynafast import Client, DynafastError, RefusedError, UnavailableError
from dynafast.cli.output import warn
from dynafast.cli.pasting import cluster_command
from dynafast.protocol import all_nodes
from dynafast.text.advice import Blank
from dynafast.text.hosts import Member, removal_flag, silent_regions

LOOK_S = 2.0

# The commands that read or write the voting seats, and those that need all members.
_SAVING = ("backup", "export")
_NEEDING_VOTERS = (*_SAVING, "restore", "import", "watch", "mirror", "promote")
_NEEDING_ALL = ("demote", "leave", "remove", "weight", "check", "upgrade", "compact")

# With one of these flags, a command is meant for an outage.
_OUTAGE_FLAGS = ("local", "failover")


@contextmanager
def telling_of_regions(client: Client, command: str | None) -> Iterator[None]:
    """Warn once of each outage of a region while *command* runs, and if a node refuses it before the first look."""
    is_for_outage = any(map(click.get_current_context().params.get, _OUTAGE_FLAGS))
    if command is None or command not in (*_NEEDING_VOTERS, *_NEEDING_ALL) or is_for_outage:
        yield
        return
    notice = _Notice(client, command)
    threading.Thread(target=notice.watch, name="dynafast-regions", daemon=True).start()
    try:
        yield
    except RefusedError, UnavailableError:
        notice.look()
        raise
    finally:
        notice.ended.set()


def _remedy(command: str, flag: str) -> str:
    removal = cluster_command("remove", Blank("<HOST>"), flag)
    remedy = f"If it is permanently lost, remove each of its hosts: {removal}"
    if command in _SAVING:
        backup = cluster_command("backup", Blank("<DIR>"), "--local")
        return f"To save the ordinary keys of this region meanwhile: {backup}\n{remedy}"
    return remedy


class _Notice:
    """The warnings of one command, which a thread and the command's failure may both cause."""

    def __init__(self, client: Client, command: str) -> None:
        self._client = client
        self._needs_all = command in _NEEDING_ALL
        # The thread has no access to the command's options, which the remedies repeat.
        self._remedies = {flag: _remedy(command, flag) for flag in ("--accept-loss", "--failover")}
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
            members = all_nodes(self._client.ring())
            silent = silent_regions(self._needed(members))
            for region in silent:
                if region not in self._told and not self.ended.is_set():
                    remedy = self._remedies[removal_flag(region, members)]
                    warn(f"region {region} is not responding, and this command may need it. {remedy}")
            self._told = silent

    def _needed(self, members: Sequence[Member]) -> list[Member]:
        """Return the members of the regions that the command may wait for. Without a primary, all regions vote."""
        return [member for member in members if self._needs_all or member.get("region_votes", True)]
