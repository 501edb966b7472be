"""Counts what tenants store, and lists those above their bound in the cluster's settings.

One node leads: the first by id of the voting members that it reaches. It reads each partition from one replica. Between
exact counts it takes samples, which only decide when to count again. A second leader, as in a split, does no harm.
"""

from collections import Counter
from collections.abc import Generator, Iterable
from contextlib import suppress
from typing import Any

from dynafast._ext.data.record import Record
from dynafast._ext.wire.connection import Connection
from dynafast.core.admin.usage import READ_COUNT, READS_MAX, live_size
from dynafast.core.background.conversation import Ask, Conversation, Conversations, Rest, Step
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.state import ClusterState
from dynafast.core.limits.enforcement import Enforcement
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.errors import BadRequestError, DynafastError, OverloadedError, UnavailableError
from dynafast.protocol import messages
from dynafast.protocol.limits import FULL_TENANTS_MAX_COUNT, TENANTS_MAX_COUNT
from dynafast.protocol.prefix_limits import FULL_SECTION

SAMPLE_PARTITIONS = 16
REQUESTS_MAX = 4  # of other nodes, at once
# After a sample or a count, the leader pauses for so many times as long as that took, and at least for `PAUSE_NS`.
PAUSE_FACTOR = 9
PAUSE_NS = 1_000_000_000
# Likewise, an exact count comes after so long even if no sample calls for it.
RECOUNT_FACTOR = 100
RECOUNT_NS = 60_000_000_000
# A count waits so long after a change of the bounds, until all replicas have it.
SPREAD_NS = 500_000_000

# The bytes by pattern and tenant.
type Sizes = Counter[tuple[bytes, bytes]]


class StoredBytes(BackgroundTask):
    """Leads the counts, and handles LIMIT_COUNT for another leader.

    Attributes:
        largest: by pattern, the bytes of its largest tenant at the last exact count. Only the leader has them.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.largest: dict[bytes, int] = {}
        self._gate = runner.component(Enforcement).gate
        self._leading = Conversations(runner, 1)
        self._serving = Conversations(runner, REQUESTS_MAX)
        self._rules: object = None
        self._bounds: dict[bytes, int] = {}
        self._next_ns = 0
        self._recount_ns = 0
        self._next_partition = 0

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.LimitCount.served_by(self._handle_count)

    def tick(self, now_ns: int) -> None:
        """Begin a sample or an exact count, if one is due and this node leads."""
        if self._gate.rules is not self._rules:
            self._follow_rules(now_ns)
        if not (self._bounds or self._gate.full) or self._leading.full or not self.is_time(self._next_ns):
            return
        if self._leads():
            self._leading.start(self._count() if now_ns >= self._recount_ns else self._sample(), lambda _error: None)
        else:
            self.largest = {}
            self._recount_ns = 0
            self._next_ns = now_ns + PAUSE_NS

    def _follow_rules(self, now_ns: int) -> None:
        self._rules = self._gate.rules
        bounds = {pattern: rule.limit.stored for pattern, rule in self._gate.rules.items() if rule.limit.stored}
        if bounds != self._bounds:
            self._bounds = bounds
            self._recount_ns = 0
            self._next_ns = now_ns + SPREAD_NS

    def _leads(self) -> bool:
        candidates = [peer for peer in self.cluster.voters.peers if peer.me or (peer.usable and peer.is_current)]
        return not self.runner.requests.starting and bool(candidates) and min(candidates, key=lambda peer: peer.id).me

    # ---- the leader

    def _sample(self) -> Conversation:
        """Read the next few partitions. Call for an exact count if they suggest that a tenant has crossed its bound."""
        began_ns = self.runner.now_ns
        partitions = self.cluster.facts.partitions
        chosen = range(self._next_partition, min(self._next_partition + SAMPLE_PARTITIONS, partitions))
        self._next_partition = chosen.stop % partitions
        sizes, _ = yield from self._read(chosen)
        if self._above(sizes, scale=partitions // len(chosen)) == self._gate.full:
            self._pause(began_ns)
        else:
            self._recount_ns = 0

    def _count(self) -> Conversation:
        """Read all partitions, and publish which tenants are above their bounds."""
        began_ns = self.runner.now_ns
        bounds = self._bounds
        sizes, is_whole = yield from self._read(range(self.cluster.facts.partitions if bounds else 0))
        if bounds is not self._bounds:
            return
        self._pause(began_ns)
        self._recount_ns = self.runner.now_ns + max(RECOUNT_NS, RECOUNT_FACTOR * (self.runner.now_ns - began_ns))
        self.largest = dict.fromkeys(bounds, 0)
        for (pattern, _), size in sizes.items():
            if pattern in bounds:
                self.largest[pattern] = max(self.largest[pattern], size)
        self._publish(self._above(sizes, scale=1), is_whole=is_whole)

    def _pause(self, began_ns: int) -> None:
        now_ns = self.runner.now_ns
        self._next_ns = now_ns + max(PAUSE_NS, PAUSE_FACTOR * (now_ns - began_ns))

    def _above(self, sizes: Sizes, *, scale: int) -> dict[bytes, int]:
        """Return the largest tenants that are above their bounds, each with its bound."""
        above = [
            (tenant, self._bounds[pattern])
            for (pattern, tenant), size in sizes.most_common()
            if pattern in self._bounds and size * scale > self._bounds[pattern]
        ]
        return dict(above[:FULL_TENANTS_MAX_COUNT])

    def _publish(self, above: dict[bytes, int], *, is_whole: bool) -> None:
        """Change the list of full tenants. A count that has missed partitions can only prove that a tenant is full."""
        full = self._gate.full
        changes: dict[bytes, bytes | None] = {tenant: None for tenant in full if is_whole and tenant not in above}
        changes |= {tenant: bound.to_bytes(8) for tenant, bound in above.items() if full.get(tenant) != bound}
        if changes:
            self.runner.component(ClusterSettings).change(FULL_SECTION, changes)

    def _read(self, partitions: Iterable[int]) -> Generator[Step, Any, tuple[Sizes, bool]]:
        """Return the sizes in some partitions, and whether all of them could be read."""
        sizes: Sizes = Counter()
        is_whole = True
        for partition in partitions:
            cursor = None
            while (page := (yield from self._ask(partition, cursor))) is not None:
                for pattern, tenant, size in page.rows:
                    if len(sizes) < TENANTS_MAX_COUNT or (pattern, tenant) in sizes:
                        sizes[pattern, tenant] += size
                cursor = page.cursor
                if cursor is None:
                    break
            is_whole = is_whole and page is not None
        return sizes, is_whole

    def _ask(self, partition: int, cursor: bytes | None) -> Generator[Step, Any, messages.StoredPage | None]:
        """Return the next page from the nearest replica that has it; None if none has."""
        holders = dict.fromkeys([*self.cluster.local_view.holders[partition], *self.cluster.view.holders[partition]])
        for peer in sorted(holders, key=lambda peer: not peer.me):
            with suppress(DynafastError):
                if peer.me:
                    return (yield from self._page(partition, cursor or b""))
                if peer.usable and peer.is_current:
                    return (yield from Ask(peer, messages.LimitCount(partition, cursor)))
        return None

    # ---- a replica

    def _handle_count(self, connection: Connection, id: int, request: messages.LimitCount) -> None:
        self.cluster.check_partition(request.partition)
        if request.cursor is not None and self.cluster.partition_of(request.cursor) != request.partition:
            raise BadRequestError("the cursor must be null, or come from a response for the same partition")
        if self._serving.full:
            raise OverloadedError("too many LIMIT_COUNT requests are in flight")

        def response() -> Generator[Step, Any, object]:
            return messages.encode((yield from self._page(request.partition, request.cursor or b"")))

        self._serving.respond(connection, id, response())

    def _page(self, partition: int, after: bytes) -> Generator[Step, Any, messages.StoredPage]:
        sizes: Sizes = Counter()
        cursor: bytes | None = after
        for _ in range(READS_MAX):
            yield Rest()
            if not self.cluster.view.own[partition]:
                raise UnavailableError(f"this node is not a replica of partition {partition}")
            records = self.cluster.replica.scan(partition, cursor or b"", READ_COUNT)
            if not records:
                cursor = None
                break
            now = self.runner.requests.time
            for object_key, record in records:
                if isinstance(record, Record) and (owner := self._gate.stored_tenant(object_key[8:])):
                    sizes[owner] += live_size(object_key, record, now)
            cursor = records[-1][0]
        return messages.StoredPage([(pattern, tenant, size) for (pattern, tenant), size in sizes.items()], cursor)
