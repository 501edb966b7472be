"""Gossip, joins, departures and regions."""

from typing import Annotated, Literal, NamedTuple, NotRequired, TypedDict

from msgspec import Meta

from dynafast.protocol import ADDRESS_MAX, Status, limits
from dynafast.protocol.messages.base import Label, LogPosition, Map, NodeId, Positive, Request, UInt, UInt63

EARLIER_MAX = 16  # starts that a member entry remembers


RegionNames = Annotated[list[Label], Meta(max_length=limits.REGIONS_MAX_COUNT)]
KernelId = Annotated[bytes, Meta(max_length=8)]


class Earlier(NamedTuple):
    """What a start remembers of an earlier one: its incarnation, and the digest of its last stored entry."""

    generation: UInt
    version: UInt
    incarnation: bytes


class StartFields(TypedDict):
    """The fields that describe a `Start` in a HELLO or a member entry."""

    generation: UInt
    incarnation: NotRequired[bytes]
    earlier: NotRequired[Annotated[tuple[Earlier, ...], Meta(max_length=EARLIER_MAX)]]


class Heir(NamedTuple):
    """The member to which a node has handed its log of the change feed, and the position at which that log ends."""

    node: NodeId
    head: LogPosition


class Term(NamedTuple):
    """The part of a log that belongs to the change feed, although its node is outside the primary region.

    Attributes:
        previous: the end of the node's last term, or `LOG_START`. A consumer that is there continues at *start*.
        start, end: the term has the entries above the first, up to the second. None: it has not ended.
    """

    previous: LogPosition
    start: LogPosition
    end: LogPosition | None


class EntryFields(StartFields):
    """A member `Entry`, as it is sent and stored."""

    id: NodeId
    name: Label
    address: Annotated[str, Meta(min_length=1, max_length=ADDRESS_MAX)]
    weight: Positive
    zone: Label
    host: Label
    status: Status
    version: UInt
    seats: bytes
    follows: NotRequired[tuple[NodeId, ...]]
    heir: NotRequired[Heir]
    term: NotRequired[Term]
    kernel: NotRequired[KernelId]


class GossipRegions(TypedDict, total=False):
    """The names of all regions, if the cluster has a primary."""

    regions: RegionNames


class GossipMessage(GossipRegions, total=False):
    """A hash of all entries, or entries, or their digests with a hash of the removed ones."""

    hash: object
    entries: list[Map]
    digests: list[tuple[NodeId, UInt, UInt]]
    removed: object


class GossipResponse(GossipRegions, total=False):
    """Whether the hash is the same, or else the entries that the asker lacks, and the ids of those to send."""

    same: bool
    entries: list[Map]
    want: list[bytes]


class Gossip(Request[GossipResponse]):
    """Compares or delivers member entries."""

    message: GossipMessage


class Applicant(TypedDict):
    """A node that wants to join, and the settings that it expects of the cluster."""

    node: NodeId
    name: Label
    replace: NotRequired[Label | None]
    replace_host: NotRequired[Label | None]
    zone: NotRequired[object]
    host: NotRequired[object]
    has_host: NotRequired[bool]
    address: NotRequired[Annotated[str, Meta(max_length=ADDRESS_MAX)]]
    kernel: NotRequired[KernelId]
    partitions: NotRequired[object]
    replicas: NotRequired[object]
    r: NotRequired[object]
    w: NotRequired[object]
    regions: NotRequired[object]
    primary: NotRequired[object]
    hash: NotRequired[object]


class Welcome(TypedDict, total=False):
    """What the response to a JOIN has besides the `ClusterFacts`."""

    round: UInt
    entries: list[Map]
    stage: UInt
    time: UInt63
    unverified: bool
    watermark: tuple[UInt63, UInt63]
    era: UInt63


class Join(Request[Map]):
    """Asks a member to admit a node."""

    request: Applicant


class Leave(Request[Map]):
    """Has a node hand its data over and end."""

    name: str


class Stay(Leave):
    """Cancels a departure."""


class Remove(Request[Map]):
    """Removes a dead node. The response lists the partitions that no node serves any more."""

    name: str
    accept_loss: bool


class Failover(Request[Map]):
    """Does so with accepted losses, even if the node has the last voting replica of some partitions."""

    name: str


class AddRegion(Request[Map]):
    """Gives the cluster the region *name*, or only checks that it could. *first* names the nodes that it began with."""

    name: str
    first: str | None
    dry_run: bool


class MayGrow(Request[None]):
    """Asks a member whether it has these regions and members, and is not adding a region itself."""

    regions: RegionNames
    members: list[NodeId]


class Weight(Request[Map]):
    """Sets the weight of a node."""

    name: str
    weight: int


PermitKind = Literal["leave", "remove", "replace", "accept-loss", "failover"]


class Permit(Request[None]):
    """Asks a member to agree that a node leaves or is removed."""

    kind: PermitKind
    node: NodeId


class Unpermit(Request[None]):
    """Returns the permit for the change of a node."""

    node: object
