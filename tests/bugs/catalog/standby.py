"""The injected bugs of standbys and of APPLY. Each replaces a safeguard, and names the scenario that catches it."""

from collections.abc import Generator
from typing import Any

from dynafast.sim.bugs.feed import REPORT_W

from dynafast._ext.data.atomic import Register
from dynafast._ext.states import StatePage
from dynafast.client.calls.standby import StandbyCalls
from dynafast.copies import mirror
from dynafast.copies.mirror import Mirror
from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.copies import apply, apply_state
from dynafast.core.copies.apply import Applier
from dynafast.core.copies.standby import Standby
from dynafast.core.repair.responses import ABSENT
from dynafast.protocol.standby import ClusterRole, Phase
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Function, around, during, instead, nothing, showing, skipped

Steps = Generator[Any, Any, Any]
_UNLISTED = instead(apply_state, "is_listed", lambda *_: False)
_AT_ONCE = instead(BackgroundRunner, "when_synced", lambda _runner, done: done())
_UNCHECKED = instead(Standby, "check_writer", nothing)


def _skip_expired(apply_: Function, run: Mirror, page: StatePage, time: int) -> object:
    expired = {key for key, *_, values in page.split_live(time)[1].rows() if values}
    return apply_(run, page.without(expired), time)


def _fresh_dots(begin: Function, request: Any) -> None:
    request._writer = request._writer._replace(actor=request._handler.runner.random64() | 1)
    begin(request)


def _agree_blindly(change: Function, task: Applier, writer: Any, row: Any, _: int, held: Register, stamp: int) -> Any:
    return change(task, writer, row, held.version, held, stamp)


def _late_horizon(apply_: Function, run: Mirror, *given: object) -> object:
    run._horizon = 2**62
    return apply_(run, *given)


def _early_cursor(write: Function, run: Mirror, page: Any) -> object:
    run._role, run._horizon = run._role._replace(cursor=page.cursor[0]), -1  # it is saved before the page is applied
    return write(run, page)


def _sweep_once(sweep: Function, run: Mirror) -> Steps:
    yield from sweep(run)
    run._role = run._role._replace(swept=True)


def _by_quorum(catch_up: Function, run: Mirror, meter: object) -> object:
    run._changes.reads_all_logs = False
    return catch_up(run, meter)


def _any_source(_checked_source: Function, call: Any) -> Steps:
    cluster = (yield from call.status(at=None, config=False))["cluster"]
    return mirror._Source(bytes.fromhex(cluster["id"]), is_demoted=False, cluster=cluster)


def _any_target(role_and_id: Function, call: Any) -> Steps:
    return (yield from role_and_id(call))[0], b""


def _open_early(refuses: Function, task: Standby, *given: object) -> object:
    return task.role.phase != Phase.PROMOTING and refuses(task, *given)


def _in_any_phase(role: ClusterRole) -> bytes:
    return role.source or role.nonce


def _by_generation(role: ClusterRole) -> tuple[int, int, int]:
    return role.term, role.generation + 2 * (role.phase != Phase.STANDBY), role.phase


bug = showing("standby-equals-source", "failover-loses-nothing", "story")
page = showing("standby-equals-source", "story")
lowering = showing("ranks-rise")  # these replace a later version, which the store notices first
BUGS = {
    "keep-old-versions": bug(
        "failback-without-pages",
        around(apply_state, "new_record", lambda new, *given: new(*given[:2], ABSENT, given[3])),
    ),
    "copy-before-convergence": bug("failback", instead(mirror, "_converge", skipped())),
    "caught-up-at-w": bug("failover-beside-a-stale-replica", REPORT_W),
    "failover-without-hints": bug("failover-before-a-handoff", instead(Mirror, "_await_hints", skipped())),
    "skip-expired": bug("state-has-expired", around(Mirror, "_apply", _skip_expired)),
    "fresh-dots": bug("request-arrives-again", around(apply._Request, "begin", _fresh_dots)),
    "unordered-agreements": bug("request-arrives-again-without-pages", during(Applier, "_change", _UNLISTED)),
    "late-apply": bug("request-arrives-after-gc", instead(Applier, "is_late", lambda *_: False)),
    "restore-twice": lowering(
        "restore-arrives-again-without-pages", instead(apply_state, "has_arrived", lambda *_: False)
    ),
    "apply-at-one-replica": bug("restore-without-majority", instead(apply._Request, "_is_enough", lambda *_: True)),
    "apply-before-sync": bug("power-cut-after-a-restore", during(Applier, "_load", WITHOUT_SYNC)),
    "ignore-generation": bug("mirror-is-replaced", _UNCHECKED),
    "check-at-leader-only": bug("request-spans-promotion", during(Applier, "_load", _UNCHECKED)),
    "trust-late-read": bug("read-spans-promotion", instead(apply._Request, "_needs_recheck", lambda _: False)),
    "agree-blindly": bug("agreement-spans-promotion", around(Applier, "_change", _agree_blindly)),
    "standby-takes-writes": bug("standby-restarts-and-grows", instead(Standby, "_refuses", lambda *_: False)),
    "role-before-sync": bug("standby-restarts-and-grows", during(Standby, "_handle", WITHOUT_SYNC)),
    "tell-no-newcomer": bug("standby-restarts-and-grows", instead(Standby, "linked", nothing)),
    "promote-by-minority": bug("promotion-without-majority", instead(Standby, "_is_majority", lambda *_: True)),
    "open-while-promoting": bug("promotion-in-steps", around(Standby, "_refuses", _open_early)),
    "restart-beats-promotion": bug("promotion-in-steps", instead(ClusterRole, "rank", property(_by_generation))),
    "promote-half-a-copy": bug(
        "gap", around(StandbyCalls, "begin_promotion", lambda begin, call, **_: begin(call, accept_loss=True))
    ),
    "drop-fences": bug("failover-from-a-fast-clock"),
    "drop-versions": bug("failover-from-a-fast-clock"),
    "keep-own-clock": bug("failover-from-a-fast-clock", instead(Standby, "_pass", nothing)),
    "late-horizon": bug("failover-from-a-fast-clock", around(Mirror, "_apply", _late_horizon)),
    "cursor-before-states": bug("mirror-dies-before-applying", around(Mirror, "write", _early_cursor)),
    "skip-sweep": bug("gap", instead(Mirror, "_sweep", skipped())),
    "restart-without-sweep": bug(
        "mirror-dies-before-its-first-cursor", instead(ClusterRole, "for_full_copy", lambda role: role)
    ),
    "complete-at-the-sweep": bug("key-returns-during-the-sweep", instead(Mirror, "_catch_up_with_sweep", skipped())),
    "sweep-trusts-a-quorum": bug("key-returns-at-one-replica", around(Mirror, "_catch_up_with_sweep", _by_quorum)),
    "sweep-once": bug("gap-while-a-replica-is-away", around(Mirror, "_sweep", _sweep_once)),
    "stay-impatient": bug("slow-value", instead(mirror, "SLOWNESS_MAX", mirror.SLOWNESS_MIN)),
    "mirror-both-ways": bug("cycles", around(mirror, "_checked_source", _any_source)),
    "mirror-either-way": bug("wrong-way", instead(Mirror, "_check_direction", skipped())),
    "mirror-over-any-data": bug("forgotten-mirror", instead(Mirror, "_check_owner", nothing)),
    "owner-outlasts-promotion": bug("forgotten-mirror", instead(ClusterRole, "owner", property(_in_any_phase))),
    "mirror-half-a-copy": bug("source-is-half-a-copy", around(mirror, "_checked_source", _any_source)),
    "mirror-into-itself": bug("cycles", around(mirror, "_role_and_id", _any_target)),
    # The next bugs concern APPLY_PAGE. Most are in ``_ext/request/apply_page.pyx``.
    "page-keeps-old-versions": page("failback"),
    "page-unordered": page("request-arrives-again"),
    "page-applied-twice": page("restore-arrives-again"),
    "page-after-gc": page("page-arrives-after-gc", instead(Applier, "_is_stale", lambda *_: False)),
    "page-reuses-version": page("page-with-a-collected-version"),
    "page-over-differences": page("page-at-a-replica-without-a-write"),
    "page-overwrites": lowering("page-meets-other-writes"),
    "page-without-promise": page("page-meets-other-writes"),
    "page-accepted-below": page("page-meets-other-writes"),
    "page-promised-below": page("page-meets-a-higher-promise"),
    "page-promise-before-sync": page("power-cut-within-a-page", during(Applier, "_load", _AT_ONCE)),
    "page-trusts-short-scan": page("page-among-other-keys"),
}
