"""What a data directory remembers of its node and its cluster, in the store's ``META`` family.

Reads and writes only through the store that it is given. Knows nothing of the file system, sockets or other nodes.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Self

from xxhash import xxh3_64_intdigest

from dynafast._ext.clock import from_ms, to_ms
from dynafast._ext.codec import dumps, loads
from dynafast._ext.data.seat_rows import difference
from dynafast._ext.request.counting import Quorums
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.seats import repack
from dynafast.errors import PeerProtocolError, StoreFormatError
from dynafast.protocol import HASH_NAME
from dynafast.protocol.limits import SEATS_MAX_COUNT
from dynafast.storage.interface import Batch, Family, Store, entries, walk

_IDENTITY = b"identity"
_CLOCK = b"clock"
_STEADY = b"clock.steady"
_ERA = b"clock.era"
_WATERMARK = b"clock.watermark"
_ENTRY = b"entry/"
_DELTA = b"delta/"
_GIVEN = b"given/"
_EPOCH = b"round"  # ``_ext/data/replica.pyx`` reads and writes it too
_GRANT = b"grant/"
_PERMIT = b"permit"
_PROTECTED = b"protected"
_PROVISIONAL = b"provisional"
_REMOVED = b"removed"
# One of these follows the name of the hash in a data directory with regions, and in a JOIN's response. A release
# ignores the facts that it does not know, and would count other seats. But it refuses a hash that it does not know.
_IN_REGIONS = " in regions"
_WITH_PRIMARY = " in regions with a primary"
_DELTA_SHARE_MAX = 1 / 4  # of the size of an entry's seats
_LEAD_MS = 2_000  # timestamps are saved a second ahead

Given = dict[int, dict[int, tuple[bytes, int]]]  # partition -> seat -> (node that it was given to, k)


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The facts that are the same on all nodes of a cluster. They are fixed, except that regions may be added.

    Attributes:
        cluster: the id of the cluster, 16 bytes.
        partitions: Q, a power of two.
        replicas: the number of seats of a partition: N, times the number of regions.
        read_quorum, write_quorum: R and W of requests that do not choose their own.
        hash: the name of the hash function that gives keys their positions.
        regions: their names; none in a cluster without regions (`dynafast.core.cluster.regions`).
        primary: the name of the region whose seats alone vote; None: all seats do.
    """

    cluster: bytes
    partitions: int
    replicas: int
    read_quorum: int
    write_quorum: int
    hash: str = HASH_NAME
    regions: tuple[str, ...] = ()
    primary: str | None = None

    @property
    def region_count(self) -> int:
        """The number of regions. A cluster without regions counts as one."""
        return len(self.regions) or 1

    @property
    def local_replicas(self) -> int:
        """N: the number of seats that a partition has in each region."""
        return self.replicas // self.region_count

    @property
    def quorums(self) -> Quorums:
        """The quorums among the seats of all regions."""
        return Quorums(n=self.local_replicas, r=self.read_quorum, w=self.write_quorum, regions=range(self.region_count))

    @property
    def primary_region(self) -> int | None:
        """The number of the primary region, if there is one."""
        return None if self.primary is None else self.regions.index(self.primary)

    @property
    def voting(self) -> Quorums:
        """The quorums among the seats that vote."""
        return self.quorums if self.primary_region is None else self.quorums_in(self.primary_region)

    def quorums_in(self, region: int) -> Quorums:
        """Return the quorums with which the hosts of a region serve by themselves."""
        return Quorums(
            n=self.local_replicas,
            r=self.read_quorum,
            w=self.write_quorum,
            regions=range(region, region + 1),
            is_local=bool(self.regions) and self.primary is None,
        )

    def region_of(self, zone: str) -> int:
        """Return the number of the region with whose name a member's zone begins.

        Any other zone is in the first region, as are the nodes that a cluster had before it had regions.
        """
        return next((number for number, name in enumerate(self.regions) if zone.startswith(name)), 0)

    def seats_in(self, region: int) -> range:
        """Return the numbers of a region's seats."""
        return range(region * self.local_replicas, (region + 1) * self.local_replicas)

    def grown_to(self, regions: Sequence[str]) -> Self:
        """Return the facts with further regions. *regions* begins with those that the cluster has, if it has any.

        The seats that voted before remain the only ones that do.
        """
        replicas = self.local_replicas * len(regions)
        return replace(self, replicas=replicas, regions=tuple(regions), primary=self.primary or regions[0])

    def can_grow_to(self, regions: Sequence[str]) -> bool:
        """Whether *regions* are those of the cluster and some more, and the cluster may have these."""
        is_longer = len(regions) > self.region_count and tuple(regions[: len(self.regions)]) == self.regions
        fits = self.local_replicas * len(regions) <= SEATS_MAX_COUNT
        return is_longer and fits and (self.primary is not None or not self.regions)

    def settings(self, *, given_regions: object = None) -> dict[str, Any]:
        """Return the facts as the settings that would create this cluster.

        If a node's *given_regions* are those that the cluster had before it gained more, they count as the same.
        """
        regions = ",".join(self.regions) or None
        if self.primary is not None and given_regions is not None and f"{regions},".startswith(f"{given_regions},"):
            regions = str(given_regions)
        quorums = {"replicas": self.local_replicas, "r": self.read_quorum, "w": self.write_quorum}
        return {"partitions": self.partitions, **quorums, "regions": regions, "primary": self.primary}

    def to_wire(self) -> dict[str, object]:
        """Return the map that joining nodes receive, and that data directories store."""
        return {
            "cluster": self.cluster,
            "partitions": self.partitions,
            "replicas": self.replicas,
            "r": self.read_quorum,
            "w": self.write_quorum,
            "hash": self.hash + (_WITH_PRIMARY if self.primary else _IN_REGIONS if self.regions else ""),
            **({"regions": list(self.regions)} if self.regions else {}),
            **({"primary": self.primary} if self.primary else {}),
        }

    @classmethod
    def from_wire(cls, fields: dict[str, Any]) -> Self:
        """Return the facts in a map of `to_wire`. Raises PeerProtocolError."""
        try:
            facts = cls(
                cluster=fields["cluster"],
                partitions=fields["partitions"],
                replicas=fields["replicas"],
                read_quorum=fields["r"],
                write_quorum=fields["w"],
                hash=fields["hash"].removesuffix(_WITH_PRIMARY).removesuffix(_IN_REGIONS),
                regions=tuple(fields.get("regions", ())),
                primary=fields.get("primary"),
            )
        except (AttributeError, KeyError, TypeError) as error:
            raise PeerProtocolError(f"malformed cluster settings: {error}") from error
        if facts.primary not in (None, *facts.regions):
            raise PeerProtocolError("malformed cluster settings: the primary is none of the regions")
        if facts.hash != HASH_NAME:
            raise PeerProtocolError(f"the cluster hashes keys with {facts.hash!r}, but this release uses {HASH_NAME!r}")
        return facts


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Which node of which cluster a data directory belongs to."""

    node: bytes
    facts: ClusterFacts


def load(store: Store) -> Identity | None:
    """Return the identity that the data directory remembers, or None if it is new. Raises StoreFormatError."""
    data = store.read(Family.META, _IDENTITY)
    if data is None:
        return None
    try:
        fields = loads(data)
        return Identity(node=fields["node"], facts=ClusterFacts.from_wire(fields))
    except (ValueError, KeyError, TypeError, PeerProtocolError) as error:
        raise StoreFormatError(f"the directory's identity cannot be read: {error}") from error


def save(store: Store, identity: Identity, known: Iterable[Entry], *, number: int = 0) -> None:
    """Store an identity, the member entries *known* so far, and the initial GC epoch *number*. The caller syncs."""
    batch = Batch()
    put_identity(batch, identity)
    batch.put(Family.META, _EPOCH, number.to_bytes(8, "big"))
    put_entries(batch, known)
    store.write(batch)


def put_identity(batch: Batch, identity: Identity) -> None:
    """Add an identity to a batch."""
    batch.put(Family.META, _IDENTITY, dumps({**identity.facts.to_wire(), "node": identity.node}))


def put_entries(batch: Batch, known: Iterable[Entry]) -> None:
    """Add member entries to a batch."""
    for entry in known:
        batch.put(Family.META, _ENTRY + entry.id, dumps(entry.to_wire()))


def put_delta(batch: Batch, base: Entry, entry: Entry) -> bool:
    """Add to a batch how *entry* differs from *base*, which `put_entries` has stored. Return whether that was done.

    It is done only if nothing but a few seats differ. A node's own entry is always stored whole.
    A delta names its base by a hash, and lapses when that is replaced.
    """
    if replace(base, version=entry.version, seats=entry.seats).to_wire() != entry.to_wire():
        return False
    gone = difference(base.seats, entry.seats)
    added = difference(entry.seats, base.seats)
    if len(gone) + len(added) > _DELTA_SHARE_MAX * len(entry.seats) or repack(base.seats, gone, added) != entry.seats:
        return False
    batch.put(Family.META, _DELTA + entry.id, dumps([_hash_of(base), entry.version, gone, added]))
    return True


def load_entries(store: Store) -> list[Entry]:
    """Return the member entries that the data directory remembers."""
    deltas = {key.removeprefix(_DELTA): loads(value) for key, value in _under(store, _DELTA)}
    return [_with_delta(base, *deltas[base.id]) if base.id in deltas else base for base in load_bases(store)]


def load_bases(store: Store) -> list[Entry]:
    """Return the member entries as they were last stored whole."""
    return [Entry.from_wire(loads(value)) for _, value in _under(store, _ENTRY)]


def _with_delta(base: Entry, base_hash: int, version: int, gone: bytes, added: bytes) -> Entry:
    if base_hash != _hash_of(base):
        return base
    return replace(base, version=version, seats=repack(base.seats, gone, added))


def _hash_of(entry: Entry) -> int:
    # Release 0.6.0 drops the kernel, and must still find the base of a delta after a rollback.
    return xxh3_64_intdigest(dumps(replace(entry, kernel=b"").to_wire()))


def save_removal(store: Store) -> None:
    """Remember that the node of this directory was removed from its cluster. The caller syncs."""
    batch = Batch()
    batch.put(Family.META, _REMOVED, b"")
    store.write(batch)


def was_removed(store: Store) -> bool:
    """Whether the node of this directory has been told of its removal. It must never start again."""
    return store.read(Family.META, _REMOVED) is not None


def save_provisional(store: Store, disputed_address: str = "") -> None:
    """Remember that this node has created its cluster only because its data directory was empty. The caller syncs.

    *disputed_address* is the node's address, if another cluster has called it there as one of its members.
    """
    batch = Batch()
    batch.put(Family.META, _PROVISIONAL, disputed_address.encode())
    store.write(batch)


def load_provisional(store: Store) -> str | None:
    """Return the address that `save_provisional` was last given, which may be empty; None if it was never called."""
    data = store.read(Family.META, _PROVISIONAL)
    return None if data is None else data.decode()


def protect(store: Store) -> None:
    """Remember that this data directory was served with access control."""
    if not is_protected(store):
        batch = Batch()
        batch.put(Family.META, _PROTECTED, b"")
        store.write(batch)


def is_protected(store: Store) -> bool:
    """Whether this data directory was ever served with access control."""
    return store.read(Family.META, _PROTECTED) is not None


def put_given(batch: Batch, partition: int, seat: int, to: bytes, k: int) -> None:
    """Add to a batch that this node has given a seat to the node *to*, which may serve it as (seat, k)."""
    batch.put(Family.META, _GIVEN + dumps([partition, seat]), dumps([to, k]))


def delete_given(batch: Batch, partition: int, seat: int) -> None:
    """Add to a batch that a seat which this node gave away has been taken, and need not be remembered."""
    batch.delete(Family.META, _GIVEN + dumps([partition, seat]))


def load_given(store: Store) -> Given:
    """Return the seats that this node has given away, and that may not have been taken yet."""
    given: Given = {}
    for key, value in _under(store, _GIVEN):
        partition, seat = loads(key[len(_GIVEN) :])
        to, k = loads(value)
        given.setdefault(partition, {})[seat] = (to, k)
    return given


def put_grant(batch: Batch, partition: int, seat: int, claimant: bytes, k: int) -> None:
    """Add to a batch that this node has agreed to a claim of a lost seat."""
    batch.put(Family.META, _GRANT + dumps([partition, seat]), dumps([claimant, k]))


def delete_grant(batch: Batch, partition: int, seat: int) -> None:
    """Add to a batch that a claim which this node had agreed to has ended."""
    batch.delete(Family.META, _GRANT + dumps([partition, seat]))


def load_grants(store: Store) -> dict[tuple[int, int], tuple[bytes, int]]:
    """Return the claims that this node has agreed to: (partition, seat) -> (claimant, k)."""
    grants: dict[tuple[int, int], tuple[bytes, int]] = {}
    for key, value in _under(store, _GRANT):
        partition, seat = loads(key[len(_GRANT) :])
        claimant, k = loads(value)
        grants[partition, seat] = (claimant, k)
    return grants


def put_permit(batch: Batch, holder: bytes | None) -> None:
    """Add to a batch who holds this node's permit for a change of the members (`MemberChanges`).

    Args:
        batch: what the permit is written with.
        holder: the id of the node that has asked for the permit, then the id of the node that is to go; None: nobody.
    """
    if holder is None:
        batch.delete(Family.META, _PERMIT)
    else:
        batch.put(Family.META, _PERMIT, holder)


def load_permit(store: Store) -> bytes | None:
    """Return who holds this node's permit for a change of the members, as `put_permit` was given it; None: nobody."""
    return store.read(Family.META, _PERMIT)


def load_clock(store: Store) -> tuple[int, int]:
    """Return what `save_clock` was last given; zeros for a new data directory."""
    time, steady_ms = (int.from_bytes(store.read(Family.META, key) or b"", "big") for key in (_CLOCK, _STEADY))
    return time, steady_ms


def load_epoch(store: Store) -> int:
    """Return the GC epoch that the data directory remembers; 0 if it is new."""
    data = store.read(Family.META, _EPOCH)
    return 0 if data is None else int.from_bytes(data, "big")


def save_clock(store: Store, time: int, steady_ms: int) -> None:
    """Store that this node may have issued timestamps up to *time*, and its steady time (`dynafast._ext.clock`)."""
    batch = Batch()
    batch.put(Family.META, _CLOCK, time.to_bytes(8, "big"))
    batch.put(Family.META, _STEADY, steady_ms.to_bytes(8, "big"))
    store.write(batch)


def load_era(store: Store) -> int:
    """Return how often the time of the cluster has been set back, as far as this node knows."""
    return int.from_bytes(store.read(Family.META, _ERA) or b"", "big")


def save_era(store: Store, era: int) -> None:
    """Store the era (`dynafast.core.health.timekeeper`). The caller syncs."""
    batch = Batch()
    batch.put(Family.META, _ERA, era.to_bytes(8, "big"))
    store.write(batch)


def load_watermark(store: Store) -> tuple[int, int]:
    """Return what `save_watermark` was last given, or zeros."""
    data = store.read(Family.META, _WATERMARK) or b""
    return int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big")


def save_watermark(store: Store, time_ms: int, epoch: int) -> None:
    """Store the expiry watermark (`dynafast.core.gc.watermark`), and the GC epoch at that time. The caller syncs."""
    batch = Batch()
    batch.put(Family.META, _WATERMARK, time_ms.to_bytes(8, "big") + epoch.to_bytes(8, "big"))
    store.write(batch)


def clock_lead_ms(store: Store, now_ms: int) -> int:
    """Return how far the saved time is ahead of *now_ms*; 0 if no further than is normal for a running node."""
    lead_ms = to_ms(load_clock(store)[0]) - now_ms
    return lead_ms if lead_ms > _LEAD_MS else 0


def set_clock_back(store: Store, now_ms: int) -> None:
    """Set the saved time of a stopped node back to *now_ms*, and sync; see `dynafast.core.gc.watermark.reset_clock`.

    That begins a new era. The GC epoch, ballots and versions stay as they are.
    """
    save_era(store, load_era(store) + 1)  # first, so that no crash leaves the earlier time in the old era
    save_clock(store, from_ms(now_ms), now_ms)
    store.sync()


def _under(store: Store, prefix: bytes) -> list[tuple[bytes, bytes]]:
    end = prefix[:-1] + bytes([prefix[-1] + 1])
    return [item for page in walk(store, Family.META, prefix, end, limit=1000) for item in entries(page)]
