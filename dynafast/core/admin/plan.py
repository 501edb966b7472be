"""Handles PLAN: which partitions a change of the members would move between which nodes, and how full each disk gets.

Placement is a pure function of the members, so a plan computes it for the members as they would be, and changes
nothing. The id of a new node is not known before it joins. So the plan for a join uses an id of its own: the real join
moves about as many partitions, but not the same ones.

The plan of an upgrade compares today's seats with this release's placement. So it also shows what is left of that move.

With regions, a plan also says how many failed hosts each kind of key survives, before and after the change.
With a primary region, it says when the voting seats move.
"""

from collections import Counter
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain
from typing import NamedTuple

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.placement import Member
from dynafast.core.cluster.regions import (
    Placements,
    members_to_place,
    place_regions,
    seated_members,
    voting_target,
    zone_problem,
)
from dynafast.core.cluster.tolerance import Tolerance, tolerance_of
from dynafast.core.membership.names import former_node, node_named, unknown_node
from dynafast.errors import BadRequestError, RefusedError
from dynafast.protocol import messages
from dynafast.storage.interface import Space
from dynafast.text.wording import count_text, size_text

SAFE_SHARE = 0.8  # of a disk's spare space: sizes are estimates, and compaction needs more space as the data grows

_NEW = b"newcomer"  # in place of the id of a node that would join
_NEW_HOST = "(new)"  # no host can have this label


class Planner(RequestHandler):
    """Handles PLAN."""

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Plan.served_by(self._receive)

    def _receive(self, connection: Connection, id: int, request: messages.Plan) -> None:
        cluster = self.cluster
        members = list(members_to_place(cluster.members()))
        asked = self._changed(members, request.change)
        notes = _assumptions(request.change, asked)
        voting = cluster.voting_regions()
        after = seated_members(asked, cluster.facts, voting)
        members = seated_members(members, cluster.facts, voting)
        notes += _voting_news(members, after, cluster.facts, voting, is_removal=request.change.change == "remove")
        if len(after) < len(asked):
            needed = count_text(cluster.facts.local_replicas, "host")
            notes.append(f"the primary region, {cluster.facts.primary}, serves nothing until it has {needed}")
        survived = _survived(tolerance_of(members, cluster.facts), tolerance_of(after, cluster.facts), cluster.facts)
        holders = [set(cluster.seats.holders(partition)) for partition in range(cluster.facts.partitions)]
        before = None if request.change.change == "upgrade" else members
        compare = partial(_compare, before, after, holders, cluster.facts)
        self.runner.computations.add(compare, lambda moves: connection.reply(id, self._told(moves, notes, survived)))

    def _changed(self, members: list[Member], change: messages.PlannedChange) -> list[Member]:
        if change.change == "join" and change.weight and not change.name:
            zone = change.zone or min(members, key=lambda member: member.id).zone
            if (
                problem := zone_problem(
                    zone, self.cluster.facts.regions, {entry.zone for entry in self.cluster.members()}
                )
            ) is not None:
                raise RefusedError(problem, {"setting": "zone"}, code="config-mismatch")
            return [*members, Member(id=_NEW, weight=change.weight, zone=zone, host=_NEW_HOST)]
        if change.change in ("leave", "remove") and change.name and not (change.weight or change.zone):
            ids = self._ids(change.name)
            others = [entry for entry in self.cluster.members() if entry.id not in ids]
            if all(member.id in ids for member in members):
                raise RefusedError(f"{change.name} is the only member", {"name": change.name}, code="too-few-hosts")
            return list(members_to_place(others))
        if change.change == "weight" and change.name and change.weight and not change.zone:
            ids = self._ids(change.name)
            return [replace(member, weight=change.weight) if member.id in ids else member for member in members]
        if change.change == "upgrade" and not (change.name or change.weight or change.zone):
            return [replace(member, is_beside_0_6=False) for member in members]
        raise BadRequestError(
            "a plan must be {change: join, weight} with an optional zone, {change: leave | remove, name}, "
            "{change: weight, name, weight} or {change: upgrade}"
        )

    def _ids(self, name: str) -> list[bytes]:
        """Return the ids of the nodes that the change itself would apply to."""
        if (node := node_named(self.cluster, name)) is not None:
            if not node.member:
                raise former_node(self.cluster, name)
            return [node.id]
        if on_host := [entry.id for entry in self.cluster.members() if entry.host == name]:
            return on_host
        raise unknown_node(name)

    def _told(self, moves: _Moves, notes: list[str], survived: list[_Survived]) -> dict[str, object]:
        size = self._partition_size(moves.held)
        rows = [
            {"from": self._name(source), "to": self._name(to), "partitions": count, "bytes": count * size}
            for (source, to), count in sorted(moves.counts.items(), key=lambda item: (item[0][0] or b"", item[0][1]))
        ]
        disks = self._disks(moves, size)
        risks = [one.warning() for one in survived] + [disk.warning() for disk in disks]
        return {
            "moves": rows,
            "partitions": moves.counts.total(),
            "bytes": moves.counts.total() * size,
            "disks": [disk.to_wire() for disk in disks],
            "warnings": [*notes, *moves.warnings, *filter(None, risks)],
            **({"survives": [one._asdict() for one in survived]} if survived else {}),
        }

    def _usage(self, id: bytes) -> tuple[int, Space | None]:
        """Return the bytes that a member stores and the space on its disk, as last reported."""
        if id == self.cluster.own.id:
            return self.cluster.store.usage()[1], self.cluster.store.space()
        report = self.cluster.reports.get(id)
        return (0, None) if report is None else (report.bytes or 0, report.space)

    def _partition_size(self, held: Counter[bytes]) -> int:
        """Return about how many bytes a partition has. The median ignores a node with much garbage or many hints."""
        sizes = sorted(stored // count for id, count in held.items() if (stored := self._usage(id)[0]))
        return sizes[len(sizes) // 2] if sizes else 0

    def _disks(self, moves: _Moves, size: int) -> list[_Disk]:
        """Return the disks of the members that stay. Nodes of one host share a disk if they report the same size."""
        disks: dict[object, _Disk] = {}
        for entry in sorted(self.cluster.members(), key=lambda entry: entry.name):
            if entry.id in moves.staying:
                stored, space = self._usage(entry.id)
                disk = disks.setdefault(entry.id if space is None else (entry.host, space.size), _Disk([], space))
                disk.nodes.append(entry.name)
                disk.stored += stored
                disk.received += moves.received[entry.id] * size
                disk.dropped += min(stored, moves.dropped[entry.id] * size)
        new = [_Disk([], None, received=moves.received[_NEW] * size)] if _NEW in moves.staying else []
        return [*disks.values(), *new]

    def _name(self, id: bytes | None) -> str | None:
        return None if id is None or id == _NEW else self.cluster.membership.entries[id].name


@dataclass(slots=True)
class _Disk:
    """What a change does to one disk, in bytes. For the disk of a node that would join, *nodes* is empty."""

    nodes: list[str]
    space: Space | None
    stored: int = 0
    received: int = 0
    dropped: int = 0

    def to_wire(self) -> dict[str, object]:
        growth = self.received - self.dropped
        return {
            "nodes": self.nodes,
            "bytes": self.stored,
            "bytes_after": self.stored + growth,
            "free": None if self.space is None else self.space.free,
            "free_after": None if self.space is None else max(0, self.space.free - growth),
        }

    def warning(self) -> str | None:
        """Say so if the new partitions may not fit. Dropped ones do not help, since their space is freed only later."""
        if self.space is None or self.received <= SAFE_SHARE * self.space.spare:
            return None
        return (
            f"the disk of {', '.join(self.nodes)} may be too small: it would receive about {size_text(self.received)},"
            f" and streams pause after about {size_text(self.space.spare)}. Free some space, or add a node first"
        )


class _Survived(NamedTuple):
    """The failed hosts that the ordinary keys of a region survive, or else atomic keys. None: it has no hosts."""

    region: str | None
    before: int | None
    after: int | None

    def warning(self) -> str | None:
        """Say so if the change makes these keys less available."""
        if self.before is None:
            return None
        if self.after is None:
            return f"region {self.region} would serve nothing any more: point its programs at another region first"
        if self.after >= self.before:
            return None
        keys = "atomic keys" if self.region is None else f"ordinary keys in region {self.region}"
        return f"{keys} would survive {count_text(self.after, 'failed host')}, and not {self.before} as now"


def _survived(before: Tolerance, after: Tolerance, facts: ClusterFacts) -> list[_Survived]:
    if not facts.regions:
        return []
    ordinary = map(_Survived, facts.regions, before.ordinary, after.ordinary, strict=True)
    return [*ordinary, _Survived(None, before.atomic, after.atomic)]


@dataclass(frozen=True, slots=True)
class _Moves:
    """What a change moves, in partitions.

    Attributes:
        staying: the members afterwards.
        warnings: the warnings and notes of their placement.
        counts: by (node that gives its copy up, or None if no node does; node that gets a copy).
        held: by the node that serves them now.
        received, dropped: by node. These include what an unfinished earlier change has yet to move.
    """

    staying: frozenset[bytes]
    warnings: tuple[str, ...]
    counts: Counter[tuple[bytes | None, bytes]] = field(default_factory=Counter)
    held: Counter[bytes] = field(default_factory=Counter)
    received: Counter[bytes] = field(default_factory=Counter)
    dropped: Counter[bytes] = field(default_factory=Counter)


def _assumptions(change: messages.PlannedChange, after: list[Member]) -> list[str]:
    """Return a warning if the plan of a join had to choose among several zones."""
    if change.change != "join" or change.zone or len({member.zone for member in after}) == 1:
        return []
    return [f"the plan assumes that the new node is in zone {after[-1].zone}: pass --zone to choose another"]


def _voting_news(
    before: list[Member], after: list[Member], facts: ClusterFacts, voting: set[int], *, is_removal: bool
) -> list[str]:
    """Return a warning if a change moves the voting seats, which the regions *voting* have now."""
    source = voting_target(before, facts, voting)
    target = voting_target(after, facts, voting)
    if source is None or target is None or source == target:
        return []
    news = f"the voting seats would move from region {facts.regions[source]} to {facts.regions[target]}"
    if is_removal and all(facts.region_of(member.zone) != source for member in after):
        return [f"{news}. That needs --failover, and loses the writes that have not left {facts.regions[source]}"]
    return [f"{news}, so atomic requests of other regions would then wait for {facts.regions[target]}"]


def _compare(
    before: list[Member] | None, after: list[Member], holders: list[set[bytes]], facts: ClusterFacts
) -> _Moves:
    """Count the differences between the placements of two sets of members. *holders* serve each partition now.

    If *before* is None, the *holders* take the place of its targets.
    This can take seconds if there are many partitions, so it runs in a thread (`Computations`).
    """

    def targets_in(placements: Placements, partition: int) -> list[list[bytes]]:
        return [ids[: facts.local_replicas] for ids in placements.preferences(partition)]

    old = None if before is None else place_regions(before, facts)
    new = place_regions(after, facts)
    regions = [{member.id for member in region.members} if region else set() for region in new.regions]
    moves = _Moves(frozenset(member.id for member in after), new.warnings + new.notes)
    for partition, serving in enumerate(holders):
        held = [sorted(serving & region) for region in regions] if old is None else targets_in(old, partition)
        wanted = targets_in(new, partition)
        having, targets = set(chain(*held)), set(chain(*wanted))
        for was, will_be in zip(held, wanted, strict=True):
            gone = [id for id in was if id not in targets]
            for id in [id for id in will_be if id not in having]:
                moves.counts[gone.pop() if gone else None, id] += 1
        moves.held.update(serving)
        moves.received.update(targets - serving)
        moves.dropped.update(serving - targets)
    return moves
