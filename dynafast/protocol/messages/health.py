"""Heartbeats, news of silent and slow peers, and the claim to be the home of a partition."""

from typing import TypedDict

from msgspec import Struct

from dynafast.protocol.messages.base import Label, Map, NodeId, Request, UInt, UInt63


class ClockReport(Struct, array_like=True):
    """The clocks of a node, and its GC epoch."""

    steady_ms: UInt
    system_ms: UInt
    verified: bool
    epoch: UInt


class TimeReport(TypedDict, total=False):
    """The fields about time in a HELLO or a heartbeat. A node whose clock is verified leaves out *vouched*."""

    time: UInt
    clock: ClockReport
    vouched: bool
    era: UInt63


class HealthReport(Struct, array_like=True):
    """How many hosts a node reaches, which peers it finds slow, and where it takes Redis clients."""

    hosts: int
    slow: list[NodeId]
    ports: dict[str, UInt]
    busy_ns: UInt = 0
    redis_hosts: dict[str, str] = {}


class DiskReport(TypedDict):
    """The `Space` on a node's disk."""

    size: UInt
    free: UInt
    spare: UInt


class Heartbeat(TimeReport, total=False):
    """What a node says of itself. Clients get only the first three fields."""

    keys: UInt
    bytes: UInt
    trip_ms: UInt
    sequence: UInt
    stalled_ms: UInt
    warnings: list[str]
    disk: DiskReport | None
    full: bool
    health: HealthReport
    settled: bool
    hinted: list[NodeId]
    pause_gc: bool
    settings: UInt
    ages: Map


class Ping(Request[Heartbeat]):
    """Asks for a sign of life."""

    is_lenient = True


class Reach(Request[bool]):
    """Asks whether the member with this name responds to the node. None stands for any member on another host."""

    name: Label | None


class Silent(Request[None]):
    """Tells that the sender has just found a member silent."""

    node: NodeId


class Recount(Request[None]):
    """Tells that the sender has changed its vote on which members are slow. Its responses to PING have that vote."""


class Home(Request[list[UInt]]):
    """Claims to be the home of partitions. The response lists those to which the node objects."""

    partitions: list[UInt]
