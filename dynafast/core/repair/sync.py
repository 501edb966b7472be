"""Copies the records of one partition from a peer to this node, or from this node to a peer, in one pass.

* `catch_up` compares Merkle trees and pulls the records that differ.
* `pull` pulls a whole partition page by page, from a cursor on.
* `push` sends the peer the records that differ.

After `catch_up` or `pull`, this node has merged everything that the peer had when the pass began, apart from damaged
records. After `push`, the peer has merged and flushed everything that this node had. All three are parts of
conversations (`dynafast.core.background.conversation`), which wait for admission and are bounded in number.

Anti-entropy has steps of its own: it works in both directions at once, and may leave a record for its next pass. But a
seat may change hands only after all records have arrived.
"""

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any

from dynafast._ext.data.merkle import differing
from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.request.view import Peer
from dynafast.core.background.admission import MESSAGE_KEYS_MAX, MESSAGE_RECORDS_MAX
from dynafast.core.background.conversation import Ask
from dynafast.core.background.packing import pack
from dynafast.core.background.runner import BackgroundTask
from dynafast.core.repair.answers import keys_of, records_of
from dynafast.core.repair.pieces import SPARSE_KEYS, has_keys
from dynafast.errors import CorruptRecordError, DynafastError, PeerProtocolError, RefusedError
from dynafast.protocol import Op

LEAVES = 256
LEAF_DEPTH = 2
FEW = 4  # a leaf with no more keys is sent without asking which of them the peer has: that is less work
LEAVES_MAX = 32  # if more leaves differ, and they are sparse, the keys of the whole partition are compared
TRIES_MAX = 5  # reads of one page that the peer answers with a round number lower than this node's

Steps = Generator[Ask, Any, None]


class NotReadyError(DynafastError):
    """A tree is still being built: try again later."""


@dataclass(slots=True)
class Passed:
    """What one pass has done so far.

    Attributes:
        merged: the number of records merged.
        size: the bytes of the records that have arrived.
        share: the part of the partition's key space that a pull has covered, 0 to 1.
    """

    merged: int = 0
    size: int = 0
    share: float = 0.0


def catch_up(task: BackgroundTask, peer: Peer, partition: int, passed: Passed) -> Steps:
    """Pull from *peer* the records that differ, found by comparing the leaves of both trees.

    Raises:
        NotReadyError: one of the trees is not built yet. DynafastError: the peer did not answer, or refused.
    """
    theirs = yield Ask(peer, Op.TREE, [partition, LEAF_DEPTH, 0, LEAVES])
    ours = task.cluster.replica.trees.level(partition, LEAF_DEPTH, 0, LEAVES)
    if ours is None:
        raise NotReadyError("the tree of the partition is being built here")
    if theirs is None:
        raise NotReadyError(f"the tree of the partition is being built at {peer.name}")
    leaves = _differing(ours, theirs)
    if len(leaves) > LEAVES_MAX and not has_keys(task.cluster.replica.trees, partition, leaves[0], SPARSE_KEYS):
        yield from pull(task, peer, partition, b"", passed, None)
        return
    found: dict[bytes, int] = {}
    for leaf in leaves:
        after, over = b"", False
        while not over:
            page, over = yield from _list(task, peer, partition, leaf, after)
            found.update(page)
            after = max(page, default=after)
            if len(found) >= MESSAGE_KEYS_MAX:
                yield from _take_page(task, peer, partition, found, passed)
                found = {}
    yield from _take_page(task, peer, partition, found, passed)


def pull(
    task: BackgroundTask,
    peer: Peer,
    partition: int,
    after: bytes,
    passed: Passed,
    save: Callable[[bytes], None] | None,
) -> Steps:
    """Pull from *peer* all records of a partition above the key *after*; call ``save(cursor)`` after each page."""
    over = False
    while not over:
        page, over = yield from _list(task, peer, partition, None, after)
        yield from _take_page(task, peer, partition, page, passed)
        if page:
            after = max(page)
            start = partition << 64
            passed.share = min(1.0, (int.from_bytes(after[:8], "big") * task.cluster.facts.partitions - start) / 2**64)
            if save is not None:
                save(after)


def push(task: BackgroundTask, peer: Peer, partition: int) -> Steps:
    """Send *peer* the records that differ, until it has merged and flushed all of them in a seat.

    Raises:
        NotReadyError: one of the trees is not built yet. RefusedError: the peer could not take a record into a seat.
    """
    theirs = yield Ask(peer, Op.TREE, [partition, LEAF_DEPTH, 0, LEAVES])
    ours = task.cluster.replica.trees.level(partition, LEAF_DEPTH, 0, LEAVES)
    if ours is None or theirs is None:
        raise NotReadyError("a tree of the partition is being built")
    give: list[bytes] = []
    for leaf in _differing(ours, theirs):
        known: dict[bytes, int] = {}
        mine, all_mine = task.cluster.replica.trees.keys(partition, leaf, b"", MESSAGE_KEYS_MAX)
        after, over = b"", all_mine and len(mine) <= FEW
        while not over:
            page, over = yield from _list(task, peer, partition, leaf, after)
            known.update(page)
            after = max(page, default=after)
        give += [key for key, digest in mine if known.get(key) != digest]
        while not all_mine:
            mine, all_mine = task.cluster.replica.trees.keys(partition, leaf, mine[-1][0], MESSAGE_KEYS_MAX)
            give += [key for key, digest in mine if known.get(key) != digest]
            yield from _give(task, peer, partition, give)
            give = []
        if len(give) >= MESSAGE_RECORDS_MAX:
            yield from _give(task, peer, partition, give)
            give = []
    yield from _give(task, peer, partition, give)


def _give(task: BackgroundTask, peer: Peer, partition: int, keys: list[bytes]) -> Steps:
    left: Sequence[bytes] = keys
    while left:
        packed = pack(task.cluster.replica, left)
        if packed.damaged:
            raise DynafastError("a record of this node is corrupt: it is repaired first")
        left = packed.left
        if packed.items:
            merged = yield Ask(peer, Op.MERGE, [partition, packed.round, packed.records()])
            if not isinstance(merged, list) or len(merged) != len(packed.items):
                raise PeerProtocolError("an answer to MERGE must have one item for each record")
            if None in merged:
                raise RefusedError(f"{peer.name} could not take a record into a seat", code="no-seat")


def _list(
    task: BackgroundTask, peer: Peer, partition: int, leaf: int | None, after: bytes
) -> Generator[Ask, Any, tuple[dict[bytes, int], bool]]:
    """Return ``({key: digest}, whether these are the last keys)`` of *peer*'s next keys above *after*."""
    answer = yield Ask(peer, Op.KEYS, [partition, leaf, after or None, MESSAGE_KEYS_MAX])
    page, over = keys_of(answer)
    if page and (min(page) <= after or any(task.cluster.partition_of(key) != partition for key in page)):
        raise PeerProtocolError("an answer to KEYS lists keys that were not asked for")
    return page, over


def _take_page(task: BackgroundTask, peer: Peer, partition: int, page: dict[bytes, int], passed: Passed) -> Steps:
    replica = task.cluster.replica
    wanted: list[bytes] = []
    for key, digest in sorted(page.items()):
        try:
            held = replica.read(key)
        except CorruptRecordError:
            _skip(task, peer, key)  # this node's copy is damaged: `CorruptionRepair` replaces it
            continue
        if held is None or held.digest() != digest:
            wanted.append(key)
    tries = 0
    while wanted:
        asked = wanted[:MESSAGE_RECORDS_MAX]
        answer = yield Ask(peer, Op.READ, [partition, asked, replica.round])
        number, records = records_of(answer, asked)
        passed.size += sum(len(item) for item in answer[1] if item)
        if number < replica.round:  # a round may have deleted these records since the peer read them
            tries += 1
            if tries >= TRIES_MAX:
                raise RefusedError(f"{peer.name} answers with records of round {number}", code="stale-round")
            continue
        if replica.mode(partition) == MODE_NONE:
            raise RefusedError("the partition is not wanted any more", code="no-seat")
        wanted = wanted[len(records) :]
        for key, record in records:
            if record is None:
                _skip(task, peer, key)
            elif record.context:  # else a round has deleted the record since it was listed
                try:
                    replica.merge(key, record)
                except CorruptRecordError:
                    _skip(task, peer, key)
                else:
                    passed.merged += 1


def _skip(task: BackgroundTask, peer: Peer, key: bytes) -> None:
    """Report a damaged record and go on, so that it does not hold up the partition. Comparing replicas repairs it."""
    task.runner.trace("transfer.skipped", key=key[:72], source=peer.name)


def _differing(ours: bytes, theirs: object) -> list[int]:
    if not isinstance(theirs, bytes) or len(theirs) != len(ours):
        raise PeerProtocolError("an answer to TREE must be bytes, 8 for each hash, or null")
    return differing(ours, theirs)
