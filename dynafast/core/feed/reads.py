"""The change feed's read: returns states that no later read can take back. The node that has logged the keys leads it.

A state is returned only once a majority of seats has synced it, and it includes this node's own record, which may be
the only copy of a write. Any two majorities share a seat, so a later read never returns an older state.

* An ordinary key's records are merged. Unless a majority has the result, it is written back, under the GC epoch in
  which its parts were read.
* An atomic key's state is this node's if a majority has the same record and no higher promise. Otherwise the key's
  usual leader runs an agreement. That begins after this node's vote, and so decides what the vote has left open.

Usually all replicas agree. So keys on the same seats are counted as one group, until a response tells them apart.

A key that cannot be read now has no state in the response, and the consumer asks again.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from dynafast._ext.data.atomic import Register, is_atomic_key, is_decided
from dynafast._ext.data.feed import atomic_state, group_keys, read_records, recalls, states_of
from dynafast._ext.data.record import Record
from dynafast._ext.request.settle import settle
from dynafast._ext.request.view import Peer, View, count_hosts
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import Respond, Send, gather
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.polls import RETRY, FeedPolls
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.epochs import follow_refusal
from dynafast.core.repair.responses import ABSENT
from dynafast.core.requests.rights import check_covered
from dynafast.core.requests.sampling import sample_batch
from dynafast.errors import (
    DynafastError,
    OverloadedError,
    PeerProtocolError,
    RefusedError,
    RequestError,
    StoreError,
)
from dynafast.protocol import messages, size_of
from dynafast.protocol.messages import Confirmations

READS_MAX = 64  # requests at once
SIZE_MAX = 1024 * 1024  # bytes of values in one message, after which the other keys are left out
RESPONSE_MS = 2000

State = list[object]  # as STATES returns it
Votes = dict[int, int]  # host -> the seats that it has stated, as bits
IsQuorum = Callable[[Iterable[tuple[int, int]], int, int], bool]  # takes votes, a number of hosts, and the partition


@dataclass(slots=True, eq=False)
class _Group:
    """Keys of a read that lie on the same seats, and have had the same votes. A key that differs somewhere is alone.

    Attributes:
        members: their indexes in the read.
        key, partition: the object key of the first, and where it lies.
        holders, hosts: the nodes that serve them, and the number of their hosts.
        own_seats: this node's seats for them, as bits; 0 also if it cannot read their records.
        own: this node's record of the first.
        merged: that, merged with those of the others.
        heard: the seats that have reported their records.
        synced: the seats that have synced *merged*, and this node's records of the other members.
        is_done: whether they have their states.
    """

    members: list[int]
    key: bytes
    partition: int
    holders: tuple[Peer, ...]
    hosts: int
    own_seats: int
    own: Record
    merged: Record
    heard: Votes = field(default_factory=dict)
    synced: Votes = field(default_factory=dict)
    is_done: bool = False


class FeedReads(RequestHandler):
    """Responds to STATES, and to CONFIRM and SETTLE for the reads of other nodes."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._count = 0  # of the reads in progress
        self._refused_epoch = 0  # see `follow_refusal`

    def ops(self) -> Ops:
        """See `Component`."""
        return (
            messages.States.served_by(self._states)
            | messages.Confirm.served_by(self._on_confirm)
            | messages.Settle.served_by(self._on_settle)
        )

    # ---- the node that leads a read

    def _states(self, connection: Connection, id: int, request: messages.States) -> None:
        polls = self.runner.component(FeedPolls)
        check_covered(request.keys, connection.prefix)
        polls.admit(connection)
        if self._count >= READS_MAX:
            raise OverloadedError(f"{READS_MAX} reads of the feed are in progress at this node", RETRY)
        self._count += 1

        def reply(states: list[State | None]) -> None:
            self._count -= 1
            size = sum(size_of(state) for state in states if state is not None)
            sample_batch(self.runner, connection, request.keys, writes=False, size=size)
            losses = self.cluster.membership.losses
            connection.reply(id, {"node": self.cluster.own.id, "states": states, "losses": losses})

        self.read(request.keys, self.cluster.voters, None, reply)

    def read(
        self, keys: list[bytes], view: View, is_heard: IsQuorum | None, done: Callable[[list[State | None]], None]
    ) -> None:
        """Read stored keys from a majority of the seats of *view*, or until *is_heard*. Call *done* with the states."""

        def padded(states: list[State | None]) -> None:
            done(states + [None] * (len(keys) - len(states)))

        self.runner.admission.run(lambda: _Read(self, view, is_heard, padded).begin(keys), awaited=True)

    def confirm(self, peer: Peer, request: messages.Confirm, done: Respond[Confirmations]) -> None:
        """Send CONFIRM to a node, which may be this one."""
        if peer.me:
            self._confirm(peer.id, request, partial(self._heard, done))
        else:
            self.runner.call(peer, request, RESPONSE_MS, partial(self._heard, done))

    def settle(self, peer: Peer, request: messages.Settle, done: Respond[list[State | None]]) -> None:
        """Send SETTLE to a node, which may be this one."""
        if peer.me:
            self._settle(request.keys, lambda states: self._heard(done, states, None))
        else:
            self.runner.call(peer, request, RESPONSE_MS, partial(self._heard, done))

    def _heard[R](self, done: Respond[R], response: R | None, error: DynafastError | None) -> None:
        if error is not None:
            self._refused_epoch = follow_refusal(self.cluster, error, self._refused_epoch) or self._refused_epoch
        self.runner.admission.charge(partial(done, response, error), awaited=True)

    def after_sync(self, done: Callable[[], None]) -> None:
        """Call *done* once all that the store has is durable."""
        self.runner.requests.commit()
        if self.cluster.store.unsynced_bytes:
            self.runner.after_sync(done)
        else:
            done()

    # ---- the other seats

    def _on_confirm(self, connection: Connection, id: int, request: messages.Confirm) -> None:
        def done(result: Confirmations | None, error: DynafastError | None) -> None:
            if isinstance(error, RequestError):
                connection.fail(id, error.code, str(error), error.details)
            else:
                connection.reply(id, result)

        self.runner.admission.run(partial(self._confirm, connection.peer, request, done), awaited=True)

    def _confirm(self, sender: bytes, request: messages.Confirm, done: Respond[Confirmations]) -> None:
        """Compare each record with a digest, or merge another into it. Respond once the results are durable."""
        cluster, replica = self.cluster, self.cluster.replica
        if self._is_stale(request.epoch) and any(isinstance(given, bytes) for _, given in request.rows):
            details = {"round": replica.epoch}
            done(None, RefusedError("the records were read in an earlier GC epoch", details, code="stale-round"))
            return
        self.runner.requests.commit()
        found: list[tuple[int, bool | bytes]] = []
        size = 0
        for key, given in request.rows:
            seats = 0 if self.runner.requests.starting else cluster.view.own[cluster.partition_of(key)]
            result: bool | bytes = False
            try:
                if not seats:
                    result = False
                elif isinstance(given, bytes):
                    record = Record.decode(given)
                    if not self.runner.component(KeyCollection).reaped(sender, key, record):
                        replica.merge(key, record)
                    result = True
                elif recalls(replica, key, given):
                    result = True
                elif size < SIZE_MAX:
                    record = replica.read(key) or ABSENT
                    result = record.digest() == given or (not is_atomic_key(key) and record.encode())
                    size += 0 if result is True else record.size()
            except StoreError, ValueError:  # a record that cannot be read or written counts as no response
                result = False
            found.append((seats, result))
        self.after_sync(partial(done, (replica.epoch, found), None))

    def _is_stale(self, epoch: int) -> bool:
        return epoch < self.cluster.replica.epoch

    def _on_settle(self, connection: Connection, id: int, request: messages.Settle) -> None:
        if not all(map(is_atomic_key, request.keys)):
            raise PeerProtocolError("SETTLE must list the object keys of atomic keys")
        self._settle(request.keys, partial(request.reply, connection, id))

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

    def __init__(
        self, handler: FeedReads, view: View, is_heard: IsQuorum | None, done: Callable[[list[State | None]], None]
    ) -> None:
        self._handler, self._cluster, self._done = handler, handler.cluster, done
        self._view = view
        self._are_heard = is_heard
        self._epoch = self._cluster.replica.epoch  # the lowest GC epoch in which one of the records was read
        # These have an element for each key.
        self._keys: list[bytes] = []
        self._records: list[Record] = []
        self._group_of: dict[int, _Group] = {}
        self._states: list[State | None] = []
        self._groups: list[_Group] = []
        self._open: list[_Group] = []  # those for which this phase waits

    def begin(self, names: list[bytes]) -> None:
        """Read this node's records, and have the other seats compare theirs."""
        self._load(names)
        self._states = [None] * len(self._keys)
        self._open = self._groups[:]
        asks: list[tuple[Send, Respond[Confirmations]]] = []
        others = _by_peer((peer, one) for one in self._groups for peer in one.holders if not peer.me)
        digests = [record.digest() for record in self._records] if others else []
        for peer, groups in others.items():
            asked = [index for one in groups for index in one.members]
            request = messages.Confirm(self._epoch, [(self._keys[index], digests[index]) for index in asked])
            asks.append((partial(self._handler.confirm, peer, request), partial(self._compared, peer, asked)))

        def confirm_own(respond: Respond[Confirmations]) -> None:
            self._handler.after_sync(partial(respond, None, None))

        asks.append((confirm_own, self._own_synced))
        gather(asks, until=lambda: not self._open, done=self._resolve)

    def _load(self, names: list[bytes]) -> None:
        """Read this node's records, up to `SIZE_MAX`, and group their keys."""
        cluster = self._cluster
        requests = self._handler.runner.requests
        requests.commit()
        self._keys, partitions, found = read_records(cluster.replica, requests.position, names, SIZE_MAX)
        # If a record cannot be read, the other seats may be enough.
        self._records = [ABSENT if record is None else record for record in found]
        holders = self._view.holders
        # Whether a quorum other than a majority is heard may depend on the partition.
        kinds = holders if self._are_heard is None else range(len(holders))
        for seats, indexes in group_keys(self._keys, partitions, found, kinds, cluster.view.own):
            first = indexes[0]
            partition = partitions[first]
            peers = holders[partition]
            record = self._records[first]
            one = _Group(indexes, self._keys[first], partition, peers, count_hosts(peers), seats, record, record)
            self._groups.append(one)
            self._group_of |= dict.fromkeys(indexes, one)

    def _apart(self, members: list[int]) -> _Group:
        """Return a group of just these keys, which are in one group. It begins with the votes that they have had."""
        one = self._group_of[members[0]]
        if len(members) == len(one.members):
            return one
        part = replace(one, heard=dict(one.heard), synced=dict(one.synced))
        leaving = set(members)
        self._assign(one, [index for index in one.members if index not in leaving])
        self._assign(part, members)
        self._groups.append(part)
        if one in self._open:
            self._open.append(part)
        return part

    def _assign(self, one: _Group, members: list[int]) -> None:
        one.members = members
        one.key = self._keys[members[0]]
        one.partition = self._cluster.partition_of(one.key)
        one.own = one.merged = self._records[members[0]]
        for index in members:
            self._group_of[index] = one

    def _own_synced(self, _response: object, _error: object) -> None:
        for one in self._groups:
            if one.own_seats and not one.is_done:
                self._count(one, self._cluster.me, one.own_seats, one.own)
        self._close_groups()

    def _compared(self, peer: Peer, asked: list[int], response: Confirmations | None, _error: object) -> None:
        epoch, rows = response or (0, [])
        agreeing: dict[tuple[_Group, int], list[int]] = {}
        for index, (seats, result) in zip(asked, rows, strict=False):
            one = self._group_of[index]
            if not seats or result is False or one.is_done:
                continue
            if result is True:
                agreeing.setdefault((one, seats), []).append(index)
                continue
            try:
                record = Record.decode(result)
            except ValueError:
                continue
            one = self._apart([index])
            merged = one.merged.merge(record)
            if merged.digest() != one.merged.digest():
                one.merged = merged
                one.synced = {}
                self._epoch = min(self._epoch, epoch)
            self._count(one, peer, seats, record)
        for (_, seats), members in agreeing.items():
            one = self._apart(members)
            self._count(one, peer, seats, one.own)
        self._close_groups()

    def _close_groups(self) -> None:
        """Stop waiting for the groups of which enough seats are heard."""
        self._open = [one for one in self._open if not self._conclude(one) and not self._is_heard(one)]

    def _count(self, one: _Group, peer: Peer, seats: int, record: Record) -> None:
        """Count the *seats* of a peer that has synced *record*."""
        self._vote(one.heard, peer, seats)
        if record is one.merged or record.digest() == one.merged.digest():
            self._vote(one.synced, peer, seats)

    def _resolve(self) -> None:
        """Write back the ordinary keys that no majority has, and have agreements decide the atomic ones."""
        behind, undecided, size = [], [], 0
        for index in sorted(index for one in self._groups if not one.is_done for index in one.members):
            one = self._apart([index])
            if is_atomic_key(one.key):
                leader = next((peer for peer in one.holders if peer.me or peer.usable), None)
                undecided += [] if leader is None else [(leader, one)]
            elif self._is_heard(one) and size < SIZE_MAX:
                behind.append(one)
                size += one.merged.size()
        self._open = behind + [one for _, one in undecided]
        asks: list[tuple[Send, Respond[Any]]] = []
        for peer, some in _by_peer((peer, one) for one in behind for peer in one.holders).items():
            write = messages.Confirm(self._epoch, [(one.key, one.merged.encode()) for one in some])
            asks.append((partial(self._handler.confirm, peer, write), partial(self._written, peer, some)))
        for peer, some in _by_peer(undecided).items():
            agreement = messages.Settle([one.key for one in some])
            asks.append((partial(self._handler.settle, peer, agreement), partial(self._settled, some)))
        gather(asks, until=self._is_resolved, done=lambda: self._done(self._states))

    def _written(self, peer: Peer, keys: list[_Group], response: Confirmations | None, _error: object) -> None:
        for one, (seats, result) in zip(keys, response[1] if response else [], strict=False):
            if seats and result is True and not one.is_done:
                self._vote(one.synced, peer, seats)
                self._conclude(one)

    def _settled(self, keys: list[_Group], response: list[State | None] | None, _error: object) -> None:
        if response is not None:
            for one, state in zip(keys, response, strict=True):
                one.is_done = messages.fits(state, messages.AtomicState)
                self._states[one.members[0]] = state if one.is_done else None

    def _is_resolved(self) -> bool:
        return all(one.is_done for one in self._open)

    def _conclude(self, one: _Group) -> bool:
        """Give keys their states if a majority has synced them. Return whether that is so."""
        is_atomic = is_atomic_key(one.key)
        if self._is_majority(one, one.synced) and (is_decided(one.own) if is_atomic else self._is_heard(one)):
            one.is_done = True
            keys = [self._keys[index] for index in one.members]
            records = [self._records[index] for index in one.members]
            records[0] = one.merged
            for index, state in zip(one.members, states_of(keys, records, self._cluster.facts.cluster), strict=True):
                self._states[index] = state
        return one.is_done

    def _is_majority(self, one: _Group, votes: Votes) -> bool:
        return self._view.quorums.agrees(votes.items(), one.hosts)

    def _is_heard(self, one: _Group) -> bool:
        if self._are_heard is None:
            return self._is_majority(one, one.heard)
        return self._are_heard(one.heard.items(), one.hosts, one.partition)

    def _vote(self, votes: Votes, peer: Peer, seats: int) -> None:
        votes[peer.host] = votes.get(peer.host, 0) | seats & self._view.scope


def _by_peer(pairs: Iterable[tuple[Peer, _Group]]) -> dict[Peer, list[_Group]]:
    """Sort groups by the node to ask, without the nodes that cannot be reached."""
    groups: dict[Peer, list[_Group]] = {}
    for peer, one in pairs:
        groups.setdefault(peer, []).append(one)
    return {peer: keys for peer, keys in groups.items() if peer.me or peer.usable}
