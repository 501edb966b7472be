"""Bugs that let the order of a set decide what a node sends, so that a failure could not be replayed."""

from dynafast.core.node import Node
from dynafast.core.transfer.drop import Drop
from dynafast.sim.bugs.patches import Function, around, showing


def _drop_in_set_order(changed: Function, drop: Drop, partitions: set[int]) -> None:
    for partition in partitions:
        changed(drop, {partition})


def _start_unsorted(start: Function, drop: Drop, due: dict[int, object]) -> None:
    start(drop, {partition: due[partition] for partition in drop._due if partition in due})


def _dismiss_in_set_order(dismiss: Function, node: Node) -> None:
    node._links.callers = dict.fromkeys(set(node._links.callers))
    dismiss(node)


bug = showing("story: the same trace")
BUGS = {
    "partitions-in-set-order": bug(
        "seats-move-alike-twice", around(Drop, "changed", _drop_in_set_order), around(Drop, "_start", _start_unsorted)
    ),
    "callers-in-set-order": bug("node-stops-alike-twice", around(Node, "dismiss", _dismiss_in_set_order)),
}
