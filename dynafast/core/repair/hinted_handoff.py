"""Hinted handoff: delivers the records that this node keeps for other nodes, once these can be reached.

Source: Dynamo (SOSP 2007), section 4.6. A hint is a pointer to the record of its key, so a delivery (MERGE) carries the
newest state (`HintedHandoff._send`). `Hints.end` removes a hint when one of these things has happened:

* Its target has merged and synced the record, and the record has not changed since it was sent (`_delivered`).
* This node is leaving, and has passed the hint to another node in a HINT request (`Leave`).
* There is no record any more.

If its target is no longer a member, or no longer a replica of the key, the hint is replaced by hints for the present
replicas (`_readdress`). If the record is corrupt, and no other replica has anything under its key, the hint is deleted
together with the record (`CorruptionRepair`).

A pass goes through the hints for one target in the order of their keys. The next pass begins with the first hint again,
about a second later if this one had to skip any.
"""

from dynafast._ext.request.view import Peer
from dynafast.core.background.admission import MESSAGE_RECORDS_MAX
from dynafast.core.background.packing import Packed, pack
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc.epochs import follow_refusal
from dynafast.core.repair.offers import Offers
from dynafast.errors import CorruptRecordError, DynafastError, StoreError

LOOK_NS = 50_000_000
MESSAGES_MAX = 4  # in flight to one target
BYTES_MAX = 1024 * 1024  # with more in flight to one target, the next message waits: requests queue behind them
RETRY_NS = 1_000_000_000  # after a pass that skipped hints


class Delivery:
    """The state of the delivery to one target."""

    def __init__(self, target: bytes) -> None:
        self.target = target
        self.link: object = None  # the connection that this pass uses
        self.after = b""  # the object key up to which this pass has come
        self.all_sent = False  # whether this pass has nothing more to send
        self.queued = False  # whether the next step waits for admission
        self.asked = 0  # messages in flight
        self.asked_bytes = 0  # of their records
        self.skipped = 0  # hints that this pass skipped
        self.refused_epoch = 0  # the target's GC epoch when it last refused a message; see `follow_refusal`
        self.next_ns = 0  # when the next pass may begin
        self.reason: str | None = None  # why hints wait


class HintedHandoff(BackgroundTask):
    """Delivers the hints of this node."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._deliveries: dict[bytes, Delivery] = {}
        self._next_ns = 0

    def linked(self, peer: Peer) -> None:
        """Begin a pass soon: *peer* is back."""
        if (delivery := self._deliveries.get(peer.id)) is not None:
            delivery.next_ns = self.runner.now_ns + self.runner.jitter(RETRY_NS // 4)

    def tick(self, now_ns: int) -> None:
        """Advance the delivery to every target that has hints."""
        hinted = self.cluster.replica.hints.pending
        if not hinted or not self.is_time(self._next_ns):
            return
        self._next_ns = now_ns + LOOK_NS
        for target in sorted(hinted):
            delivery = self._deliveries.setdefault(target, Delivery(target))
            if not self._is_away(delivery) and (self._has_new_link(delivery) or self.is_time(delivery.next_ns)):
                self._advance(delivery)
        if len(self._deliveries) > len(hinted):
            self._deliveries = {id: it for id, it in self._deliveries.items() if id in hinted or it.asked or it.queued}

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        rows = []
        for target, (count, size) in sorted(self.cluster.replica.hints.pending.items()):
            entry = self.cluster.membership.entries.get(target)
            delivery = self._deliveries.get(target)
            rows.append(
                {
                    "target": target.hex() if entry is None else entry.name,
                    "count": count,
                    "bytes": size,
                    "reason": None if delivery is None else delivery.reason,
                }
            )
        return {"hints": rows}

    # ---- a pass

    def _advance(self, delivery: Delivery) -> None:
        if not delivery.queued:
            delivery.queued = True
            self.runner.admission.later(lambda: self._step(delivery, self.runner.now_ns))

    def _step(self, delivery: Delivery, now_ns: int) -> None:
        delivery.queued = False
        try:
            self._continue(delivery, now_ns)
        except StoreError as error:
            self._note(delivery, str(error), 1)
            delivery.next_ns = now_ns + self.runner.jitter(RETRY_NS)

    def _is_away(self, delivery: Delivery) -> bool:
        """Return whether the hints must wait for their target, and note why. Its return is an event."""
        entry = self.cluster.membership.entries.get(delivery.target)
        if entry is None:
            delivery.reason = "not known yet"  # entries are never forgotten, so the target is new: gossip will tell
            return True
        if not entry.member:
            return False
        peer = self.cluster.peers[delivery.target]
        if peer.link is not None and peer.usable:
            return False
        delivery.reason = "not responding" if peer.link is not None else "not connected"
        return True

    def _has_new_link(self, delivery: Delivery) -> bool:
        is_member = self.cluster.membership.is_member(delivery.target)
        return is_member and delivery.link is not self.cluster.peers[delivery.target].link

    def _continue(self, delivery: Delivery, now_ns: int) -> None:
        if self._is_away(delivery):
            return
        if not self.cluster.membership.is_member(delivery.target):
            delivery.reason = "no longer a member"
            if now_ns >= delivery.next_ns:
                keys = self.cluster.replica.hints.keys(delivery.target, delivery.after, MESSAGE_RECORDS_MAX)
                delivery.after = keys[-1] if keys else b""
                delivery.next_ns = 0 if keys else now_ns + RETRY_NS
                self._readdress(delivery, keys)
            return
        peer = self.cluster.peers[delivery.target]
        if self._has_new_link(delivery):
            delivery.link, delivery.after, delivery.all_sent = peer.link, b"", False
            delivery.next_ns = max(delivery.next_ns, now_ns + self.runner.jitter(RETRY_NS // 4))
        if now_ns < delivery.next_ns:
            return
        if not delivery.all_sent and delivery.asked < MESSAGES_MAX and delivery.asked_bytes < BYTES_MAX:
            self._send_next(delivery, peer)
            self._advance(delivery)
            return
        if delivery.all_sent and not delivery.asked:
            delivery.after, delivery.all_sent = b"", False
            delivery.next_ns = now_ns + self.runner.jitter(RETRY_NS if delivery.skipped else RETRY_NS // 4)
            delivery.skipped = 0

    def _send_next(self, delivery: Delivery, peer: Peer) -> None:
        """Send the next message. All its records are of one partition."""
        replica, target = self.cluster.replica, delivery.target
        keys = replica.hints.keys(target, delivery.after, MESSAGE_RECORDS_MAX)
        if not keys:
            delivery.all_sent = True
            return
        partition = self.cluster.partition_of(keys[0])
        keys = [key for key in keys if self.cluster.partition_of(key) == partition]
        if target not in self.cluster.targets(partition) and not self._has_seat(target, partition):
            delivery.after = keys[-1]
            self._readdress(delivery, keys)
            return
        packed = pack(replica, keys)
        delivery.after = keys[len(keys) - len(packed.left) - 1]
        for key in packed.absent:
            replica.hints.end(target, key, 0)  # a pointer without a record
        if packed.corrupt_keys:
            self._note(delivery, "a record is corrupt", len(packed.corrupt_keys))
        if packed.items:
            self._send(delivery, peer, partition, packed)

    def _send(self, delivery: Delivery, peer: Peer, partition: int, packed: Packed) -> None:
        delivery.asked += 1
        delivery.asked_bytes += packed.size
        delivery.reason = None

        def done(result: list[int | None], error: DynafastError | None) -> None:
            delivery.asked -= 1
            delivery.asked_bytes -= packed.size
            if error is None:
                self.runner.admission.charge(lambda: self._delivered(delivery, packed.items, result))
                self._advance(delivery)
                return
            self._note(delivery, str(error), len(packed.items))
            delivery.all_sent = (
                True  # this pass ends: later hints wait too, since they are delivered in order if possible
            )
            delivery.refused_epoch = follow_refusal(self.cluster, error, delivery.refused_epoch)

        self.runner.component(Offers).deliver(peer, partition, packed, done)

    def _delivered(self, delivery: Delivery, items: list[tuple[bytes, bytes, int]], merged: list[int | None]) -> None:
        """Remove the hints whose records the target has merged and synced, unless a record has changed since."""
        for (key, _, digest), response in zip(items, merged, strict=True):
            if response is None:
                self._note(delivery, "the target is still receiving the record or its partition", 1)
                continue
            try:
                if not self.cluster.replica.hints.end(delivery.target, key, digest):
                    delivery.skipped += 1  # the record has changed: the next pass sends the newer state
            except StoreError as error:
                self._note(delivery, str(error), 1)

    def _note(self, delivery: Delivery, reason: str, count: int) -> None:
        delivery.reason = reason
        delivery.skipped += count

    # ---- hints for former replicas

    def _readdress(self, delivery: Delivery, keys: list[bytes]) -> None:
        """Replace hints for a former replica by hints for all present replicas but this node."""
        passed = 0
        for key in keys:
            partition = self.cluster.partition_of(key)
            holders = [peer.id for peer in self.cluster.view.holders[partition]]
            others = [
                id for id in dict.fromkeys([*self.cluster.targets(partition), *holders]) if id != self.cluster.own.id
            ]
            if not others and not self.cluster.view.own[partition]:
                continue  # no replica is known: the hint stays
            try:
                self.cluster.replica.hints.redirect(key, delivery.target, others)
            except CorruptRecordError:
                self._note(delivery, "a record is corrupt", 1)
            else:
                passed += 1
        if passed:
            self.runner.trace("hint.passed-on", target=delivery.target, count=passed)

    def _has_seat(self, target: bytes, partition: int) -> bool:
        return any(peer.id == target for peer in self.cluster.view.holders[partition])
