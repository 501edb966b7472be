"""The injected bugs with which a node serves although it may not belong, or waits although it does."""

from dataclasses import replace
from functools import partial
from typing import Any

from dynafast.core.cluster import state, witnesses
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.core.membership.incarnations import Incarnations
from dynafast.core.membership.introduction import Introduction
from dynafast.core.membership.milestones import Milestones
from dynafast.protocol.messages import TimeReport
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead, nothing
from dynafast.storage.interface import Batch


def _vouching_at_once(changed: Function, keeper: Timekeeper, partitions: set[int]) -> None:
    changed(keeper, partitions)
    keeper._vouch()


def _vouching_at_first_report(hear: Function, keeper: Timekeeper, *given: object) -> None:
    hear(keeper, *given)
    keeper._vouch()


def _without_vouched(report: Function, keeper: Timekeeper, *, to_peer: bool) -> TimeReport:
    fields: TimeReport = report(keeper, to_peer=to_peer)
    fields.pop("vouched", None)
    return fields


def _once_synced(milestones: Milestones, response: object, respond: Any) -> None:
    milestones.runner.after_sync(partial(respond, response, None))


def _without_reserve(**given: Any) -> Batch:
    return replace(Batch(**given), frees_space=False)


def _serving_anyhow(incarnations: Incarnations) -> None:
    incarnations.runner.requests.starting = False


def _serving_once_one_knows(incarnations: Incarnations) -> None:
    introduction = incarnations.runner.component(Introduction)
    if introduction.is_done or introduction._confirmed:
        _serving_anyhow(incarnations)


REVIVED = ("collected-safely", "no-value-back", "delete-holds", *expecting("stays deleted"))
UNVOUCHED = ("serves-only-if-vouched",)
BUGS = {
    "serve-unvouched": Bug(
        "replaced-nodes-return-together", UNVOUCHED, around(Timekeeper, "changed", _vouching_at_once)
    ),
    "any-peer-vouches": Bug(
        "replaced-nodes-return-together", UNVOUCHED, around(Timekeeper, "hear", _vouching_at_first_report)
    ),
    "only-verified-peers-vouch": Bug(
        "region-vouches-for-a-latecomer", ("any-hosts-serve",), around(Timekeeper, "report", _without_vouched)
    ),
    "copy-before-known": Bug(
        "only-a-lost-member-knows-a-new-node", REVIVED, instead(Introduction, "_is_known", lambda _: True)
    ),
    "sibling-before-known": Bug(
        "only-a-lost-member-knows-a-new-node", REVIVED, instead(Incarnations, "_serve", _serving_anyhow)
    ),
    "write-before-known": Bug(
        "unknown-node-is-asked-to-write-alone", ("lag-is-bound",), instead(Incarnations, "_serve", _serving_anyhow)
    ),
    "hint-once-one-member-knows": Bug(
        "unknown-node-is-asked-to-keep-a-hint",
        ("lag-is-bound",),
        instead(Incarnations, "_serve", _serving_once_one_knows),
    ),
    "failed-join-is-a-witness": Bug(
        "only-host-restarts-after-a-failed-join", expecting("the only host serves"), instead(witnesses, "joined", list)
    ),
    "writes-leave-no-milestone": Bug(
        "snapshot-before-a-write", ("copy-is-known",), instead(Milestones, "tick", nothing)
    ),
    "collect-without-milestone": Bug(
        "snapshot-before-a-collection",
        ("no-value-back", "delete-holds", *expecting("the copy is refused")),
        instead(Milestones, "once_known", _once_synced),
    ),
    "milestone-without-reserve": Bug(
        "snapshot-before-a-collection-on-full-disks",
        expecting("the tombstone is collected"),
        instead(state, "Batch", _without_reserve),
    ),
}
