"""Spreads the settings of the cluster, and changes them.

The node that makes a change sends it to all members. Whoever misses that catches up by gossip: each HELLO and heartbeat
has a digest of the sender's settings, and a node fetches the sections in which a peer differs. So idle nodes exchange
no messages for this.

A change counts from the moment that a node hears of it, even if its disk is full. But the node confirms it only once
it is synced. Nodes of release 0.6.0 state no digest, and are sent nothing.

May not: know what a value means.
"""

from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import Any, NamedTuple

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import AskAll, Conversations, Sleep, Step
from dynafast.core.background.responses import Respond
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.core.settings.sections import Section
from dynafast.errors import BadRequestError, DynafastError, OverloadedError, RefusedError, StoreError, TooLargeError
from dynafast.protocol import messages
from dynafast.protocol.limits import SETTING_NAME_MAX, SETTING_VALUE_MAX, SETTINGS_MAX_COUNT
from dynafast.protocol.messages import SettingRow, SharedSettings

RESPONSE_MS = 1_000
RETRY_NS = 250_000_000
# A change asks the members that have not confirmed it for this long.
CONFIRM_NS = 2_000_000_000
# A node that starts waits this long at most for the settings that a peer has announced.
CATCH_UP_NS = 5_000_000_000
CHANGES_MAX = 64  # requests of clients in flight

type Changes = Mapping[bytes, bytes | None]


class Definition(NamedTuple):
    """What the component that owns a section says of it: see `ClusterSettings.define`."""

    check: Callable[[bytes, bytes], None]
    changed: Callable[[Changes], None]
    most: int
    only_grows: bool


class ClusterSettings(BackgroundTask):
    """This node's copy of the settings.

    Attributes:
        digest: a hash of all sections; 0: there are no settings.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._sections = Section.load_all(cluster.store)
        self._definitions: dict[str, Definition] = {}
        self._conversations = Conversations(runner, CHANGES_MAX, urgent=True, response_ms=RESPONSE_MS)
        # For each peer: the digest that it has announced and this node has yet to fetch, and the last one fetched.
        self._announced: dict[Peer, int] = {}
        self._fetched: dict[Peer, int] = {}
        self._fetching: set[int] = set()
        self._catch_up_until_ns: int | None = None
        self._write_ns: int | None = None  # when to try again, after the store has refused
        self.digest = self._hash()

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.SettingsRequest.served_by(self._handle_change) | messages.Share.served_by(self._handle_share)

    def tick(self, now_ns: int) -> None:
        """Continue the changes that wait for members, and write what the store has refused."""
        self._conversations.tick()
        if self._write_ns is not None and now_ns >= self._write_ns:
            self._write()

    # ---- for the components that own sections

    def define(
        self,
        section: str,
        *,
        check: Callable[[bytes, bytes], None],
        changed: Callable[[Changes], None],
        most: int = SETTINGS_MAX_COUNT,
        only_grows: bool = False,
    ) -> None:
        """Let clients change a section.

        Args:
            section: its name.
            check: gets each name and value that a client sets, and raises BadRequestError to refuse the change. What
                peers send is not checked, since a later release may have written it.
            changed: gets the names whose values change from now on, with None for those that are cleared.
            most: a change may not add names beyond this number. Each side of a split can reach it.
            only_grows: whether names can never be cleared.
        """
        self._definitions[section] = Definition(check, changed, most, only_grows)

    def values(self, section: str) -> Mapping[bytes, bytes]:
        """Return the names that are set in a section, with their values. The map follows all later changes."""
        return self._section(section).values

    def change(self, section: str, changes: Changes) -> None:
        """Set or clear names at once, and spread that in the background. Raises TooLargeError."""
        request = self._apply(section, changes)
        for peer in self.cluster.linked_peers():
            if peer.is_current:
                self.runner.call(peer, request, RESPONSE_MS)

    # ---- this node's copy

    def _section(self, name: str) -> Section:
        if name not in self._sections:
            self._sections[name] = Section(name)
        return self._sections[name]

    def _digests(self) -> dict[str, int]:
        return {name: section.digest for name, section in sorted(self._sections.items()) if section.digest}

    def _hash(self) -> int:
        digests = self._digests()
        return xxh3_64_intdigest(dumps(digests)) if digests else 0

    def _apply(self, name: str, changes: Changes) -> messages.Share:
        """Make a change here, and return the request that makes it at a peer. Raises TooLargeError."""
        section = self._section(name)
        definition = self._definitions[name]
        _check_bounds(section, changes, definition.most)
        if definition.only_grows:
            # With one stamp for all, nodes that add the same name by themselves have nothing to exchange.
            rows = [SettingRow(key, 0, value) for key, value in changes.items()]
        else:
            time = self.cluster.clock.now()
            rows = [SettingRow(key, section.next_stamp(key, time), value) for key, value in changes.items()]
        section.merge(rows)
        self._publish(section)
        return messages.Share({"changes": {name: rows}})

    def _merge_whole(self, theirs: SharedSettings) -> None:
        for name, whole in theirs.get("sections", {}).items():
            section = self._section(name)
            section.merge_whole(whole)
            self._publish(section)

    def _publish(self, section: Section) -> None:
        """Let what was merged into a section take effect."""
        self.digest = self._hash()
        self._write()
        if changes := section.take_changes():
            self.runner.trace("settings.changed", section=section.name, count=len(changes))
            if section.name in self._definitions:
                self._definitions[section.name].changed(changes)

    def _write(self) -> None:
        self._write_ns = None
        try:
            if not all(section.is_written for section in self._sections.values()):
                self._when_durable(lambda: None)
        except StoreError:  # `Alarms` reports a store that refuses writes
            self._write_ns = self.runner.now_ns + RETRY_NS

    def _when_durable(self, done: Callable[[], None]) -> None:
        """Call *done* once all of this node's copy is synced. Raises StoreError."""
        for section in self._sections.values():
            section.write(self.cluster.store)
        self.runner.after_sync(done)

    # ---- gossip

    @property
    def is_catching_up(self) -> bool:
        """Whether a node that starts should still wait, because a peer has settings that it has not fetched."""
        if self._catch_up_until_ns is None or self.runner.now_ns >= self._catch_up_until_ns:
            return False
        return any(peer.link is not None for peer in self._announced)

    def hear(self, peer: Peer, digest: int) -> None:
        """A peer has stated its `digest`. Fetch its settings, unless this node has all that they hold."""
        if not digest or digest == self.digest or digest in self._fetched.values():
            self._announced.pop(peer, None)
            return
        self._announced[peer] = digest
        if self._catch_up_until_ns is None:
            self._catch_up_until_ns = self.runner.now_ns + CATCH_UP_NS
        if digest not in self._fetching and peer.link is not None:
            self._fetching.add(digest)
            self.runner.call(peer, self._fetch_request(), RESPONSE_MS, partial(self._take_fetched, peer, digest))

    def _fetch_request(self) -> messages.Share:
        return messages.Share({"digests": self._digests()})

    def _take_fetched(self, peer: Peer, digest: int, theirs: SharedSettings | None, _: DynafastError | None) -> None:
        self._fetching.remove(digest)
        if theirs is None:
            return  # the next heartbeat leads to another attempt
        self._merge_whole(theirs)
        self._fetched[peer] = theirs.get("digest", 0)
        self._announced.pop(peer, None)
        for other, announced in list(self._announced.items()):
            self.hear(other, announced)

    def _handle_share(self, connection: Connection, id: int, request: messages.Share) -> None:
        if "digests" in request.message:
            theirs = request.message["digests"]
            differing = [name for name, digest in self._digests().items() if theirs.get(name) != digest]
            sections = {name: self._sections[name].whole() for name in differing}
            request.reply(connection, id, {"digest": self.digest, "sections": sections})
            return
        for name, rows in request.message.get("changes", {}).items():
            section = self._section(name)
            section.merge(rows)
            self._publish(section)
        self._when_durable(lambda: request.reply(connection, id, {}))

    # ---- the changes of clients

    def _handle_change(self, connection: Connection, id: int, request: messages.SettingsRequest) -> None:
        if self.runner.requests.starting:
            raise RefusedError(f"node {self.cluster.own.name} is starting", code="starting")
        if self.runner.requests.draining:
            raise RefusedError(f"node {self.cluster.own.name} is stopping", code="stopping")
        if self._conversations.full:
            raise OverloadedError(f"{CHANGES_MAX} changes of the settings are in flight at this node")
        definition = self._definitions.get(request.section)
        if definition is None:
            raise BadRequestError(f"the section must be one of {', '.join(sorted(self._definitions))}")
        for name, value in request.changes:
            if value is not None:
                definition.check(name, value)
            elif definition.only_grows:
                raise BadRequestError(f"nothing can be cleared in the section {request.section}")
        self._conversations.respond(connection, id, self._change_everywhere(request.section, dict(request.changes)))

    def _change_everywhere(self, section: str, changes: Changes) -> Generator[Step, Any, messages.SettingsOutcome]:
        """Make a change, and send it to all members until each has confirmed it or the time is over.

        It must win over the earlier changes of each member that confirms it, even if their clocks were ahead. So a
        member's settings are fetched first. If one responds late, the change is made again, with a higher stamp.
        """
        until_ns = self.runner.now_ns + CONFIRM_NS
        fetched = {self.cluster.me}
        yield from self._fetch_from_more(fetched)
        existed = [name for name in changes if name in self.values(section)]
        request = self._apply(section, changes)
        confirmed: set[Peer] = set()
        while True:
            asked = [peer for peer in self._members_but(confirmed) if peer in fetched and (peer.me or peer.is_current)]
            responses = yield from AskAll(dict.fromkeys(asked, request), own=self._confirm_here)
            confirmed.update(responses.results)
            lacking = {peer.name: _reason(peer, responses.errors.get(peer)) for peer in self._members_but(confirmed)}
            if not lacking or self.runner.now_ns >= until_ns:
                return {"lacking": lacking, "existed": existed}
            yield Sleep(RETRY_NS)
            if (yield from self._fetch_from_more(fetched)):
                request = self._apply(section, changes)
                confirmed.clear()

    def _fetch_from_more(self, fetched: set[Peer]) -> Generator[Step, Any, bool]:
        """Merge the settings of further members, and add those to *fetched*. Return whether any has responded."""
        peers = [peer for peer in self._members_but(fetched) if peer.usable and peer.is_current]
        responses = yield from AskAll(dict.fromkeys(peers, self._fetch_request()))
        for theirs in responses.results.values():
            self._merge_whole(theirs)
        fetched.update(responses.results)
        return bool(responses.results)

    def _members_but(self, excepted: set[Peer]) -> list[Peer]:
        members = (self.cluster.peers[entry.id] for entry in self.cluster.members())
        return [peer for peer in members if peer not in excepted]

    def _confirm_here(self, respond: Respond[SharedSettings]) -> None:
        try:
            self._when_durable(lambda: respond({}, None))
        except StoreError as error:
            respond(None, self.cluster.refusal(error))


def _check_bounds(section: Section, changes: Changes, most: int) -> None:
    for name, value in changes.items():
        if len(name) > SETTING_NAME_MAX or len(value or b"") > SETTING_VALUE_MAX:
            bounds = f"at most {SETTING_NAME_MAX} bytes, and its value at most {SETTING_VALUE_MAX}"
            raise TooLargeError(f"the name of a setting may have {bounds}")
    growth = sum((value is not None) - (name in section.values) for name, value in changes.items())
    count = len(section.values) + growth
    if growth > 0 and count > most:
        message = f"the section {section.name} of the settings may have {most} entries, and this would make {count}"
        raise TooLargeError(message, {"limit": most})


def _reason(peer: Peer, error: DynafastError | None) -> str:
    """Say why a member has not confirmed a change."""
    if isinstance(error, RefusedError) and error.code == "store-error":
        return "cannot write to its disk"
    if peer.link is not None and not peer.is_current:
        return "runs release 0.6.0"
    return "does not respond"
