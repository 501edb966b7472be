"""Answers PLAN: which partitions a change of the members would move between which nodes, and about how many bytes.

Placement is a pure function of the members, so a plan computes it for the members as they would be, and changes
nothing. The id of a new node is not known before it joins. So the plan for a join uses an id of its own: the real join
moves about as many partitions, but not the same ones.
"""

from collections import Counter
from dataclasses import dataclass
from functools import partial
from typing import Any

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundTask, Ops
from dynafast.core.cluster.placement import Member, Placement, place
from dynafast.core.cluster.seats import SEAT_SIZE
from dynafast.errors import BadRequestError, RefusedError
from dynafast.limits import WEIGHT_MAX
from dynafast.protocol import Op, Status, is_label, is_uint

_NEW = b"newcomer"  # in place of the id of a node that would join
_NEW_HOST = "(new)"  # no host can have this label


class Plan(BackgroundTask):
    """Answers PLAN."""

    def ops(self) -> Ops:
        """See `BackgroundTask`."""
        return {Op.PLAN: self._receive}

    def _receive(self, connection: Connection, id: int, fields: list[Any]) -> None:
        cluster = self.cluster
        entries = cluster.members()
        members = [
            Member(id=entry.id, weight=entry.weight, zone=entry.zone, host=entry.host)
            for entry in [entry for entry in entries if entry.status is not Status.LEAVING] or entries
        ]
        after = self._changed(members, fields[0])
        compare = partial(
            _compare,
            members,
            after,
            self._sizes(),
            partitions=cluster.facts.partitions,
            replicas=cluster.facts.replicas,
        )
        self.runner.computations.add(compare, lambda moves: connection.reply(id, self._told(moves)))

    def _changed(self, members: list[Member], change: object) -> list[Member]:
        match change:
            case {"change": "join", "weight": weight, **rest} if self._is_weight(weight) and not rest:
                zone = min(members, key=lambda member: member.id).zone
                return [*members, Member(id=_NEW, weight=weight, zone=zone, host=_NEW_HOST)]
            case {"change": "leave" | "remove", "name": name, **rest} if is_label(name) and not rest:
                id = self._id(name)
                after = [member for member in members if member.id != id]
                if not after:
                    raise RefusedError(f"{name} is the only member", {"name": name}, code="too-few-hosts")
                return after
            case {"change": "weight", "name": name, "weight": weight, **rest} if (
                is_label(name) and self._is_weight(weight) and not rest
            ):
                id = self._id(name)
                return [
                    Member(id=it.id, weight=weight if it.id == id else it.weight, zone=it.zone, host=it.host)
                    for it in members
                ]
        raise BadRequestError(
            "a plan must be {change: join, weight}, {change: leave | remove, name} or {change: weight, name, weight}"
        )

    def _is_weight(self, weight: object) -> bool:
        return is_uint(weight) and 1 <= weight <= WEIGHT_MAX

    def _id(self, name: str) -> bytes:
        for entry in self.cluster.members():
            if entry.name == name:
                return entry.id
        raise RefusedError(f"the cluster has no node named {name!r}", {"name": name}, code="unknown-node")

    def _sizes(self) -> dict[bytes, int]:
        """Return about how many bytes a partition has at each member: what the member stores, divided by its seats."""
        cluster = self.cluster
        held = {id: report.bytes or 0 for id, report in cluster.reports.items()}
        held[cluster.own.id] = cluster.store.usage()[1]
        return {entry.id: held.get(entry.id, 0) // max(1, len(entry.seats) // SEAT_SIZE) for entry in cluster.members()}

    def _told(self, moves: "_Moves") -> dict[str, object]:
        rows = [
            {"from": self._name(source), "to": self._name(to), "partitions": count, "bytes": moves.sizes[source, to]}
            for (source, to), count in sorted(moves.counts.items(), key=lambda item: (item[0][0] or b"", item[0][1]))
        ]
        return {
            "moves": rows,
            "partitions": moves.counts.total(),
            "bytes": moves.sizes.total(),
            "warnings": list(moves.warnings),
        }

    def _name(self, id: bytes | None) -> str | None:
        return None if id is None or id == _NEW else self.cluster.membership.entries[id].name


@dataclass(frozen=True, slots=True)
class _Moves:
    """What moves: (node that gives its copy up, or None if no node does; node that gets a copy) -> how much."""

    counts: Counter[tuple[bytes | None, bytes]]  # of partitions
    sizes: Counter[tuple[bytes | None, bytes]]  # bytes
    warnings: tuple[str, ...]


def _compare(
    before: list[Member], after: list[Member], sizes: dict[bytes, int], *, partitions: int, replicas: int
) -> _Moves:
    """Count the differences between the placements of two sets of members.

    This can take seconds if there are many partitions, so it runs in a thread (`Computations`).
    """
    old = place(before, partitions=partitions, replicas=replicas)
    new = place(after, partitions=partitions, replicas=replicas)
    moves = _Moves(Counter(), Counter(), new.warnings)
    for partition in range(partitions):
        held, wanted = _targets(old, partition, replicas), _targets(new, partition, replicas)
        gone = [id for id in held if id not in wanted]
        for id in wanted:
            if id not in held:
                source = gone.pop() if gone else None
                moves.counts[source, id] += 1
                moves.sizes[source, id] += sizes[source if source is not None else held[0]]
    return moves


def _targets(placement: Placement, partition: int, replicas: int) -> list[bytes]:
    return [placement.members[index].id for index in placement.ring.at(partition)[:replicas]]
