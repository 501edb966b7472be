"""The change feed's read: returns states that no later read can take back. The node that has logged the keys leads it.

A state is returned only once a majority of seats has synced it, and it includes this node's own record, which may be
the only copy of a write. Any two majorities share a seat, so a later read never returns an older state.

* An ordinary key's records are merged. Unless a majority has the result, it is written back, under the GC epoch in
  which its parts were read.
* An atomic key's state is this node's if a majority has the same record and no higher promise. Otherwise the key's
  usual leader runs an agreement. That begins after this node's vote, and so decides what the vote has left open.

A key that cannot be read now has no state in the response, and the consumer asks again.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from dynafast._ext.data.atomic import Register, is_atomic_key, is_decided
from dynafast._ext.data.feed import atomic_state, recalls, state_of
from dynafast._ext.data.record import Record
from dynafast._ext.request.counting import has_seats, majority
from dynafast._ext.request.settle import settle
from dynafast._ext.request.view import Peer, View
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.seats import SEAT_MASKS
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.polls import RETRY, FeedPolls
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.epochs import follow_refusal
from dynafast.core.repair.responses import ABSENT
from dynafast.errors import (
    AccessDeniedError,
    BadRequestError,
    DynafastError,
    OverloadedError,
    PeerProtocolError,
    RefusedError,
    RequestError,
    StoreError,
)
from dynafast.limits import KEY_MAX
from dynafast.protocol import FEED_KEYS_MAX, Op, is_uint
from dynafast.storage.interface import object_key

READS_MAX = 64  # requests at once
SIZE_MAX = 1024 * 1024  # bytes of values in one message, after which the other keys are left out
RESPONSE_MS = 2000

State = list[Any]  # as STATES returns it
Votes = dict[int, int]  # host -> the seats that it has stated, as bits
Done = Callable[[Any, DynafastError | None], None]


@dataclass(slots=True)
class _ReadKey:
    """One key of a read.

    Attributes:
        key: the object key.
        holders, hosts: the nodes that serve it, and the number of their hosts.
        own: this node's record.
        merged: that, merged with those of the others.
        heard: the seats that have reported their record.
        synced: the seats that have synced *merged*.
    """

    key: bytes
    holders: tuple[Peer, ...]
    hosts: int
    own: Record
    merged: Record
    heard: Votes = field(default_factory=dict)
    synced: Votes = field(default_factory=dict)
    state: State | None = None


class FeedReads(RequestHandler):
    """Responds to STATES, and to CONFIRM and SETTLE for the reads of other nodes."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._count = 0  # of the reads in progress
        self._refused_epoch = 0  # see `follow_refusal`

    def ops(self) -> Ops:
        """See `Component`."""
        return {Op.STATES: self._states, Op.CONFIRM: self._on_confirm, Op.SETTLE: self._on_settle}

    # ---- the node that leads a read

    def _states(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """STATES [stored keys] -> {"node": id, "states": [state or null, ...]}."""
        polls = self.runner.component(FeedPolls)
        keys = fields[0]
        if not _are_keys(keys, 0):
            raise BadRequestError(f"STATES must list at most {FEED_KEYS_MAX} keys of 1 to {KEY_MAX} bytes")
        allowed = polls.prefixes(connection.prefix or b"")
        if not all(key.startswith(allowed) for key in keys):
            raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")
        polls.admit(connection)
        if self._count >= READS_MAX:
            raise OverloadedError(f"{READS_MAX} reads of the feed are in progress at this node", RETRY)
        self._count += 1

        def reply(states: list[State | None]) -> None:
            self._count -= 1
            connection.reply(id, {"node": self.cluster.own.id, "states": states})

        self.read(keys, self.cluster.view, 0, reply)

    def read(self, keys: list[bytes], view: View, quorum: int, done: Callable[[list[State | None]], None]) -> None:
        """Read stored keys from a majority of the seats in *view*, or from a larger *quorum*. Call *done* with them."""

        def padded(states: list[State | None]) -> None:
            done(states + [None] * (len(keys) - len(states)))

        self.runner.admission.run(lambda: _Read(self, view, quorum, padded).begin(keys), awaited=True)

    def ask(self, peer: Peer, op: Op, fields: list[Any], done: Done) -> None:
        """Send CONFIRM or SETTLE to a node, which may be this one."""

        def heard(result: Any, error: DynafastError | None) -> None:
            if error is not None:
                self._refused_epoch = follow_refusal(self.cluster, error, self._refused_epoch) or self._refused_epoch
            self.runner.admission.charge(partial(done, result, error), awaited=True)

        if not peer.me:
            self.runner.call(peer, op, fields, RESPONSE_MS, heard)
        elif op is Op.SETTLE:
            self._settle(fields[0], lambda states: heard(states, None))
        else:
            self._confirm(peer.id, fields[0], fields[1], heard)

    def after_sync(self, done: Callable[[], None]) -> None:
        """Call *done* once all that the store has is durable."""
        self.runner.requests.commit()
        if self.cluster.store.unsynced_bytes:
            self.runner.after_sync(done)
        else:
            done()

    # ---- the other seats

    def _on_confirm(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """CONFIRM [epoch, [[object key, digest or record], ...]] -> [epoch, [[seats, true, false or record], ...]]."""
        epoch, rows = fields
        if not (
            is_uint(epoch)
            and isinstance(rows, list)
            and all(isinstance(row, list) and len(row) == 2 for row in rows)
            and all(isinstance(given, bytes) or is_uint(given) for _, given in rows)
            and _are_keys([row[0] for row in rows], 8)
        ):
            raise PeerProtocolError("CONFIRM must be [round, [[object key, digest or record], ...]]")

        def done(result: Any, error: DynafastError | None) -> None:
            if isinstance(error, RequestError):
                connection.fail(id, error.code, str(error), error.details)
            else:
                connection.reply(id, result)

        self.runner.admission.run(partial(self._confirm, connection.peer, epoch, rows, done), awaited=True)

    def _confirm(self, sender: bytes, epoch: int, rows: list[list[Any]], done: Done) -> None:
        """Compare each record with a digest, or merge another into it. Respond once the results are durable."""
        cluster, replica = self.cluster, self.cluster.replica
        if self._is_stale(epoch) and any(isinstance(given, bytes) for _, given in rows):
            details = {"round": replica.epoch}
            done(None, RefusedError("the records were read in an earlier GC epoch", details, code="stale-round"))
            return
        found: list[list[object]] = []
        size = 0
        for key, given in rows:
            seats = 0 if self.runner.requests.starting else cluster.view.own[cluster.partition_of(key)]
            result: bool | bytes = False
            try:
                if seats and isinstance(given, bytes):
                    record = Record.decode(given)
                    if not self.runner.component(KeyCollection).reaped(sender, key, record):
                        replica.merge(key, record)
                    result = True
                elif seats and recalls(replica, key, given):
                    result = True
                elif seats and size < SIZE_MAX:
                    record = replica.read(key) or ABSENT
                    result = record.digest() == given or (not is_atomic_key(key) and record.encode())
                    size += 0 if result is True else record.size()
            except (StoreError, ValueError):  # a record that cannot be read or written counts as no response
                result = False
            found.append([seats, result])
        self.after_sync(partial(done, [replica.epoch, found], None))

    def _is_stale(self, epoch: int) -> bool:
        return epoch < self.cluster.replica.epoch

    def _on_settle(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """SETTLE [object keys] -> [state or null, ...]."""
        if not _are_keys(fields[0], 8) or not fields[0] or not all(map(is_atomic_key, fields[0])):
            raise PeerProtocolError("SETTLE must list the object keys of atomic keys")
        self._settle(fields[0], partial(connection.reply, id))

    def _settle(self, keys: list[bytes], done: Callable[[list[State | None]], None]) -> None:
        """Run an agreement about each key."""
        states: list[State | None] = [None] * len(keys)
        left, size = len(keys), 0

        def settled(index: int, register: Register | None) -> None:
            nonlocal left, size
            if register is not None and size < SIZE_MAX:
                states[index] = atomic_state(register)
                size += len(register.value or b"")
            left -= 1
            if not left:
                done(states)

        requests = self.runner.requests
        for index, key in enumerate(keys):
            if requests.starting or requests.draining or self.cluster.clock.ahead:
                settled(index, None)
            else:
                settle(requests, key, RESPONSE_MS // 2, partial(settled, index))


class _Read:
    """One STATES. It compares the replicas, then resolves the keys on which they differ, and calls *done* once."""

    def __init__(self, handler: FeedReads, view: View, quorum: int, done: Callable[[list[State | None]], None]) -> None:
        self._handler, self._cluster, self._done = handler, handler.cluster, done
        self._view, self._replicas = view, view.replicas
        self._held = self._cluster.seats_held(view)
        self._quorum = max(quorum, majority(self._replicas))  # of the seats that must be heard
        self._epoch = self._cluster.replica.epoch  # the lowest GC epoch in which one of the records was read
        self._keys: list[_ReadKey] = []
        self._open: list[_ReadKey] = []  # those for which this phase waits
        self._awaited = 0  # responses in this phase
        self._resolving = self._over = False

    def begin(self, keys: list[bytes]) -> None:
        """Read this node's records, and have the other seats compare theirs."""
        cluster = self._cluster
        readable: list[tuple[_ReadKey, int]] = []
        size = 0
        for name in keys:
            if size >= SIZE_MAX:
                break
            key = object_key(self._handler.runner.requests.position(name), name)
            partition = cluster.partition_of(key)
            holders = self._view.holders[partition]
            one = _ReadKey(key, holders, len({peer.host for peer in holders}), ABSENT, ABSENT)
            self._keys.append(one)
            with suppress(StoreError):  # the other seats may be enough
                one.own = one.merged = self._own_record(key)
                size += one.own.size()
                readable.append((one, cluster.view.own[partition]))
        self._open = self._keys[:]
        asks = _by_peer((peer, one) for one in self._keys for peer in one.holders if not peer.me)
        self._awaited = len(asks) + 1
        for peer, some in asks.items():
            rows = [[one.key, one.own.digest()] for one in some]
            self._handler.ask(peer, Op.CONFIRM, [self._epoch, rows], partial(self._compared, peer, some))
        own = [self._epoch, [[seats, True] for _, seats in readable]]
        self._handler.after_sync(partial(self._compared, cluster.me, [one for one, _ in readable], own, None))

    def _own_record(self, key: bytes) -> Record:
        return self._cluster.replica.read(key) or ABSENT

    def _compared(self, peer: Peer, keys: list[_ReadKey], response: Any, _error: DynafastError | None) -> None:
        if self._resolving:
            return
        epoch, rows = _confirmations(response, len(keys))
        for one, (seats, result) in zip(keys, rows, strict=False):
            if not seats or result is False or one.state is not None:
                continue
            record = one.own
            if result is not True:
                try:
                    record = Record.decode(result)
                except ValueError:
                    continue
                merged = one.merged.merge(record)
                if merged.digest() != one.merged.digest():
                    one.merged, one.synced, self._epoch = merged, {}, min(self._epoch, epoch)
            self._vote(one.heard, peer, seats)
            if record is one.merged or record.digest() == one.merged.digest():
                self._vote(one.synced, peer, seats)
        self._awaited -= 1
        self._open = [one for one in self._open if not self._conclude(one) and not self._is_heard(one)]
        if not self._open or not self._awaited:
            self._resolve()

    def _resolve(self) -> None:
        """Write back the ordinary keys that no majority has, and have agreements decide the atomic ones."""
        self._resolving = True
        behind, undecided, size = [], [], 0
        for one in self._keys:
            if one.state is not None:
                continue
            if is_atomic_key(one.key):
                leader = next((peer for peer in one.holders if peer.me or peer.usable), None)
                undecided += [] if leader is None else [(leader, one)]
            elif self._is_heard(one) and size < SIZE_MAX:
                behind.append(one)
                size += one.merged.size()
        self._open = behind + [one for _, one in undecided]
        writes, agreements = _by_peer((peer, one) for one in behind for peer in one.holders), _by_peer(undecided)
        self._awaited = len(writes) + len(agreements) + 1
        for peer, some in writes.items():
            rows = [[one.key, one.merged.encode()] for one in some]
            self._handler.ask(peer, Op.CONFIRM, [self._epoch, rows], partial(self._written, peer, some))
        for peer, some in agreements.items():
            self._handler.ask(peer, Op.SETTLE, [[one.key for one in some]], partial(self._settled, some))
        self._advance()

    def _written(self, peer: Peer, keys: list[_ReadKey], response: Any, _error: DynafastError | None) -> None:
        for one, (seats, result) in zip(keys, _confirmations(response, len(keys))[1], strict=False):
            if seats and result is True and one.state is None:
                self._vote(one.synced, peer, seats)
                self._conclude(one)
        self._advance()

    def _settled(self, keys: list[_ReadKey], response: Any, _error: DynafastError | None) -> None:
        if isinstance(response, list) and len(response) == len(keys):
            for one, state in zip(keys, response, strict=True):
                one.state = state if _is_atomic_state(state) else None
        self._advance()

    def _advance(self) -> None:
        self._awaited -= 1
        if not self._over and (not self._awaited or all(one.state is not None for one in self._open)):
            self._over = True
            self._done([one.state for one in self._keys])

    def _conclude(self, one: _ReadKey) -> bool:
        """Give a key its state if a majority has synced it. Return whether it has one."""
        is_atomic = is_atomic_key(one.key)
        if self._is_majority(one, one.synced) and (is_decided(one.own) if is_atomic else self._is_heard(one)):
            with suppress(StoreError):
                one.state = state_of(one.key, one.merged, self._cluster.facts.cluster)
        return one.state is not None

    def _is_majority(self, one: _ReadKey, votes: Votes) -> bool:
        return has_seats(votes.items(), majority(self._replicas), one.hosts, self._held)

    def _is_heard(self, one: _ReadKey) -> bool:
        return has_seats(one.heard.items(), self._quorum, one.hosts, self._held)

    def _vote(self, votes: Votes, peer: Peer, seats: int) -> None:
        votes[peer.host] = votes.get(peer.host, 0) | seats & self._view.scope


def _by_peer(pairs: Iterable[tuple[Peer, _ReadKey]]) -> dict[Peer, list[_ReadKey]]:
    """Group keys by the node to ask, without the nodes that cannot be reached."""
    groups: dict[Peer, list[_ReadKey]] = {}
    for peer, one in pairs:
        groups.setdefault(peer, []).append(one)
    return {peer: keys for peer, keys in groups.items() if peer.me or peer.usable}


def _confirmations(response: Any, count: int) -> tuple[int, list[list[Any]]]:
    """Return GC epoch and rows of a response to CONFIRM; no rows if it is missing or malformed."""
    match response:
        case [epoch, [*rows]] if is_uint(epoch) and len(rows) == count and all(map(_is_confirmation, rows)):
            return epoch, rows
    return 0, []


def _is_confirmation(row: object) -> bool:
    return (
        type(row) is list and len(row) == 2 and (row[0] == 0 or row[0] in SEAT_MASKS) and type(row[1]) in (bool, bytes)
    )


def _is_atomic_state(state: object) -> bool:
    match state:
        case [tag, bytes() | None, version, expiry, fence, int(), *_]:
            return all(map(is_uint, (tag, version, expiry, fence)))
    return False


def _are_keys(keys: object, skip: int) -> bool:
    """Whether *keys* is a list of at most `FEED_KEYS_MAX` valid keys, each with *skip* extra bytes in front."""
    return (
        isinstance(keys, list)
        and len(keys) <= FEED_KEYS_MAX
        and all(isinstance(key, bytes) and skip < len(key) <= skip + KEY_MAX for key in keys)
    )
