"""Watches where the nodes of a run believe the seats to be, so that an excuse can name a partition and a period."""

from typing import NamedTuple

from dynafast.sim.machines.world import World


class Row(NamedTuple):
    """What one node knows of a partition: how many *hosts* serve it, and the ids of its *owners* and *targets*."""

    hosts: int
    owners: frozenset[bytes]
    targets: frozenset[bytes]


class SeatWatch:
    """The rows that running nodes have, and when earlier ones ended."""

    def __init__(self, world: World, partitions: int) -> None:
        self._world = world
        self._rows: list[dict[str, Row]] = [{} for _ in range(partitions)]  # for each partition: machine -> its row
        self._served_ns: list[dict[int, int]] = [{} for _ in range(partitions)]  # hosts -> when such a row last ended
        self._moved_ns = [-1] * partitions

    def see(self, machine: str, partition: int, row: Row | None) -> None:
        """Record a node's row of a partition, or with None that its process has ended."""
        rows = self._rows[partition]
        before = rows.get(machine)
        if row == before:
            return
        if self._is_moving(partition) or (before and row):
            self.move(partition)
        if before is not None:
            self._served_ns[partition][before.hosts] = self._world.now
            del rows[machine]
        if row is not None:
            rows[machine] = row

    def move(self, partition: int) -> None:
        """Record that copies of a partition are changing hands."""
        self._moved_ns[partition] = self._world.now

    def has_moved(self, partition: int, since_ns: int) -> bool:
        """Whether copies of a partition have been changing hands at any moment since a time."""
        return self._moved_ns[partition] >= since_ns or self._is_moving(partition)

    def _is_moving(self, partition: int) -> bool:
        """Whether nodes disagree on a partition, or see a target that does not own it yet."""
        rows = set(self._rows[partition].values())
        return len(rows) > 1 or any(row.owners != row.targets for row in rows)

    def has_had_at_most(self, hosts: int, partition: int, since_ns: int) -> bool:
        """Whether some node has seen a partition on at most so many *hosts* since a time."""
        earlier = {count for count, until_ns in self._served_ns[partition].items() if until_ns >= since_ns}
        return any(count <= hosts for count in earlier | {row.hosts for row in self._rows[partition].values()})
