"""Injected bugs with which a node acknowledges more copies than there are. No excuse may hide them."""

from typing import Any

from dynafast.core import node
from dynafast.core.background.admission import MESSAGE_RECORDS_MAX
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.sim.bugs.patches import Bug, Function, around, instead


def _with_w_of_one(coordinator: Function, **named: object) -> object:
    return coordinator(**named | {"write_quorum": 1})


def _discard_records(handoff: Any, _now_ns: int) -> None:
    """Lose the records that a fallback keeps as hints."""
    cluster = handoff.cluster
    for target in list(cluster.replica.hints.pending):
        for key in cluster.replica.hints.keys(target, b"", MESSAGE_RECORDS_MAX):
            if not cluster.view.own[cluster.partition_of(key)]:
                cluster.store.remove(key)


BUGS = {
    "discard-hinted-records": Bug(
        "late-receipt-after-a-join", ("receipts-true",), instead(HintedHandoff, "tick", _discard_records)
    ),
    "write-quorum-of-one": Bug(
        "put-after-a-join", ("quorum-met", "story: the put fails"), around(node, "Coordinator", _with_w_of_one)
    ),
}
