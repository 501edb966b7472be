"""Checks that what a node tells a peer of its records is true of its disk.

Quorums, repair, transfers, GC and copies all act on such statements. A false one shows in an outcome only if no other
replica makes up for it. There are two kinds:

- The node shows a record, or its digest, or lists the records of a range. That is checked for each key that has not
  changed on the disk since the request arrived.
- The node confirms a record that it was sent. Then its disk must have that.
"""

from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps, loads
from dynafast._ext.data.atomic import is_atomic_key, register_of
from dynafast._ext.data.gc import HOLDS_NOTHING, HOLDS_SAME
from dynafast._ext.data.record import Record
from dynafast.core.copies.apply_state import KEPT
from dynafast.core.repair.offers import Verdict
from dynafast.core.requests.rights import hidden_prefix, listed_prefixes
from dynafast.protocol import Op
from dynafast.sim.checks.derived import LEAVES
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.holdings import dots_of, lacks, live_dots, resting, rests
from dynafast.sim.checks.promises import STORED_SYNCED
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import hinted_for, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served
from dynafast.storage.interface import partition_range

NO_RECORD = Record().digest()


class StatementWatch:
    """Compares the responses to peers with the disks of the nodes that send them."""

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim
        self._deleted_ns: dict[tuple[Host, bytes], int] = {}  # when each machine last deleted each object key
        # Each check gets a request, and the fields of its response.
        self.ops: dict[Op, Callable[..., None]] = {
            **dict.fromkeys((Op.STORE, Op.REPLACE, Op.ACCEPT, Op.PROPOSE), self._check_stored),
            **dict.fromkeys((Op.MERGE, Op.HINT), self._check_merged),
            Op.FETCH: _check_fetch,
            Op.READ: _check_read,
            Op.OFFER: _check_offer,
            Op.KEYS: self._check_keys,
            Op.STREAM: self._check_stream,
            Op.LIST: self._check_list,
            Op.SLICE: _check_slice,
            Op.MATCH: _check_match,
            Op.ROUND: _check_round,
            Op.GC_VERIFY: _check_verification,
            Op.CONFIRM: self._check_confirm,
            Op.LOAD: self._check_load,
        }

    def deleted(self, host: Host, key: bytes) -> None:
        """Note that the store of a machine has deleted an object."""
        self._deleted_ns[host, key] = self._sim.world.now

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`. Raises ViolationError."""
        if response[0] != Op.ERROR:
            self.ops[request.op](request, *response[2:])

    # ---- records that a node confirms

    def _expect_kept(self, request: Served, key: bytes, encoded: bytes, *, synced: bool = True) -> None:
        """Check that a node's record covers one that it has confirmed."""
        sent = Record.decode(encoded)
        if not lacks(request.host, key, dots_of(key, sent), synced=synced):
            return
        now = self._sim.clocks.latest_time()
        deleted_ns = self._deleted_ns.get((request.host, key))
        # A node need not store a record that it has collected. It may also pass a hint on.
        is_collected = deleted_ns is not None and not live_dots(key, sent, now)
        is_passed_on = deleted_ns is not None and deleted_ns >= request.arrived_ns
        if not (is_collected or is_passed_on):
            _fail(request, key, "that it has synced a record" if synced else "that it has stored a record")

    def _check_stored(self, request: Served, _seats: int, flags: int, _owners: object, _record: object) -> None:
        key, record = stored_as(request.fields[0]), dumps(request.fields[-1])
        self._expect_kept(request, key, record, synced=bool(flags & STORED_SYNCED))

    def _check_merged(self, request: Served, digests: list[int | None]) -> None:
        for (*_, key, record), digest in zip(request.fields[-1], digests, strict=True):
            if digest is not None:
                self._expect_kept(request, key, record)

    def _check_confirm(self, request: Served, result: list[Any]) -> None:
        for (key, given), (_, said) in zip(request.fields[1], result[1], strict=True):
            if isinstance(said, bytes):
                _expect_record(request, key, said)
            elif said and isinstance(given, bytes):
                self._expect_kept(request, key, given)
            elif said:
                _expect_digest(request, key, given)

    def _check_load(self, request: Served, result: list[Any]) -> None:
        step, _, _, rows = request.fields
        if step == "read":
            for (key, _), (seats, said) in zip(rows, result[1], strict=True):
                if seats:
                    _expect_outline(request, key, said)
        elif step == "prepare":
            for key, seats, said in zip(rows[1], *result[1], strict=True):
                if seats:
                    _expect_record(request, key, said)
        elif step == "write":
            for (key, record), (seats, _) in zip(rows, result[1], strict=True):
                if seats:
                    self._expect_kept(request, key, record)
        elif step == "accept":
            for key, record, seats in zip(*rows, result[1][0], strict=True):
                if seats:
                    self._expect_kept(request, key, record)

    # ---- ranges that a node lists

    def _check_keys(self, request: Served, result: list[Any]) -> None:
        partition, leaf, after, _ = request.fields
        _, rows, is_done = result
        count = self._sim.options.partitions
        if leaf is None:
            bounds = partition_range(partition, count)
        else:
            bounds = partition_range(partition * LEAVES + leaf, count * LEAVES)
        last = None if is_done else max((key for key, _ in rows), default=b"")
        _expect_listing(request, dict(rows), _keys_in(request.host, bounds, after, last))

    def _check_stream(self, request: Served, result: list[Any]) -> None:
        partition, after, _ = request.fields
        _, page, last, is_done, _ = result
        # These two bytes turn the strings of a page into an array.
        strings = loads(b"\x9f" + page + b"\xff")
        records = dict(zip(strings[::2], strings[1::2], strict=True))
        bounds = partition_range(partition, self._sim.options.partitions)
        for key in [*records, *_keys_in(request.host, bounds, after, None if is_done else last)]:
            _expect_record(request, key, records.get(key))

    def _check_list(self, request: Served, result: list[Any]) -> None:
        partition, after, prefix = request.fields
        seats, last, _, rows = result
        bounds = partition_range(partition, self._sim.options.partitions)
        wanted, hidden = listed_prefixes(prefix), hidden_prefix(prefix) or ()
        # A listing without a seat is no vote. It leaves out the hints that the node keeps.
        keys = _keys_in(request.host, bounds, after, last) if seats else []
        keys = [key for key in keys if key.startswith(wanted, 8) and not key.startswith(hidden, 8)]
        _expect_listing(request, {key: digest for key, digest, _ in rows}, keys)


def _keys_in(host: Host, bounds: tuple[bytes, bytes], after: bytes | None, last: bytes | None) -> list[bytes]:
    """Return a machine's object keys within *bounds* that lie above *after*, up to and including *last*."""
    return [key for key in host.disk.object_keys(*bounds) if key > (after or b"") and (last is None or key <= last)]


def _check_slice(request: Served, result: list[Any]) -> None:
    first, start, stop, is_reversed, _, _, digest = request.fields
    seats, _, is_complete, rows = result
    head = stored_as(first)
    if not seats and is_atomic_key(head):
        return
    low = head + start
    # The key of the item with the empty name ends with the byte 1.
    high = head[:-1] + b"\2" if stop is None else head + stop
    if rows is True:
        _expect_sum(request, (low, high), digest, lambda _key, _record: True)
        return
    records = {head + name: record for name, record in rows}
    if not is_complete:
        low, high = (min(records), high) if is_reversed else (low, max(records))
    for key in [*records, *request.host.disk.object_keys(low, high)]:
        _expect_record(request, key, records.get(key))


def _check_match(request: Served, results: list[Any]) -> None:
    prefix, _, now, extents = request.fields
    prefixes, cluster = listed_prefixes(prefix), request.host.node.cluster

    def counts(key: bytes, record: Record | None) -> bool:
        if record is None or not key.startswith(prefixes, 8):
            return False
        return record.expiry() > now or (is_atomic_key(key) and register_of(record).fence > 0)

    for (after, _, root, digest), (seats, until, digests) in zip(extents, results, strict=False):
        if not seats:
            continue
        bounds, partition = (after + b"\0", until + b"\0"), cluster.partition_of(after)
        # The check ``trees-true`` vouches for the node's own root.
        has_root = root is not None and root == cluster.replica.trees.root(partition)
        if digests is not None:
            keys = request.host.disk.object_keys(*bounds)
            due = [key for key in keys if counts(key, resting(request.host, key, request.arrived_ns))]
            _expect_listing(request, dict(digests), due)
        elif not has_root and _all_rest(request, partition_range(partition, cluster.facts.partitions)):
            _expect_sum(request, bounds, digest, counts)


# ---- single records that a node shows


def _check_fetch(request: Served, seats: int, _epoch: int, shown: object) -> None:
    key = stored_as(request.fields[0])
    if shown is True:
        _expect_digest(request, key, request.fields[1])
    elif shown is not None or seats:
        _expect_record(request, key, None if shown is None else dumps(shown))


def _check_read(request: Served, result: list[Any]) -> None:
    for key, record in zip(request.fields[1], result[1], strict=False):
        if record is not False:
            _expect_record(request, key, record)


def _check_offer(request: Served, verdicts: list[int]) -> None:
    for (key, digest), verdict in zip(request.fields[2], verdicts, strict=True):
        if verdict == Verdict.HAVE:
            _expect_digest(request, key, digest)


def _check_round(request: Served, verdicts: bytes) -> None:
    for (key, digest), verdict in zip(request.fields[0]["keys"], verdicts, strict=True):
        if verdict == HOLDS_NOTHING:
            _expect_digest(request, key, NO_RECORD)
        elif verdict == HOLDS_SAME:
            _expect_unhinted(request, key, digest)


def _check_verification(request: Served, result: list[Any]) -> None:
    keys, digests, _ = request.fields
    for number, (key, verdict) in enumerate(zip(keys, result[2], strict=True)):
        if verdict == HOLDS_SAME:
            _expect_unhinted(request, key, int.from_bytes(digests[8 * number : 8 * number + 8], "big"))


# ---- what the disk must have


def _expect_record(request: Served, key: bytes, encoded: bytes | None) -> None:
    held = resting(request.host, key, request.arrived_ns)
    if held is not None and (held.encode() != encoded if encoded else bool(held.context)):
        _fail(request, key, "that it has no record" if encoded is None else "that it has another record")


def _expect_digest(request: Served, key: bytes, digest: int) -> None:
    held = resting(request.host, key, request.arrived_ns)
    if held is not None and held.digest() != digest:
        _fail(request, key, "that it has no record" if digest == NO_RECORD else "that it has another digest")


def _expect_unhinted(request: Served, key: bytes, digest: int) -> None:
    _expect_digest(request, key, digest)
    copies = request.host.disk.copies(key)
    if copies and hinted_for(copies[0][0]) and rests(request.host, key, request.arrived_ns):
        _fail(request, key, "that it keeps no hint")


def _expect_outline(request: Served, key: bytes, said: int | bytes | str | None) -> None:
    """Check the version of an atomic key, or the context of a record whose values may be left out."""
    held = resting(request.host, key, request.arrived_ns)
    if said is None:
        _expect_record(request, key, None)
    elif held is not None and said == KEPT and not held.versions:
        _fail(request, key, "that it has a value or a tombstone")
    elif held is not None and isinstance(said, int) and register_of(held).version != said:
        _fail(request, key, "that it has another version")
    elif held is not None and isinstance(said, bytes) and Record.decode(said).context != held.context:
        _fail(request, key, "that it has another context")


def _expect_listing(request: Served, digests: dict[bytes, int], due: Iterable[bytes]) -> None:
    """Check the *digests* of a listing, which must have all object keys that are *due*."""
    for key in [*digests, *(key for key in due if key not in digests)]:
        _expect_digest(request, key, digests.get(key, NO_RECORD))


def _expect_sum(
    request: Served, bounds: tuple[bytes, bytes], total: int, counts: Callable[[bytes, Record], bool]
) -> None:
    """Check the digest of those records of a range that count."""
    if not _all_rest(request, bounds):
        return
    for key in request.host.disk.object_keys(*bounds):
        record = resting(request.host, key, request.arrived_ns)
        if record is None:
            return
        if counts(key, record):
            total -= xxh3_64_intdigest(key, record.digest())
    if total % 2**64:
        _fail(request, bounds[0], "that it has the same records as the asker, in the range")


def _all_rest(request: Served, bounds: tuple[bytes, bytes]) -> bool:
    """Whether no object of a range has been written or deleted since a request arrived."""
    start, end = bounds
    changes = request.host.disk.changed_ns.items()
    return not any(at_ns >= request.arrived_ns and start <= key < end for key, at_ns in changes)


def _fail(request: Served, key: bytes, statement: str) -> NoReturn:
    detail = f"in a response to {request.op.name}, {request.host.name} states {statement} of {key[8:]!r}"
    raise ViolationError("statements-true", f"{detail}, which its disk belies")
