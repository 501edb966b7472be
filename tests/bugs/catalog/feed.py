"""The injected bugs of the change feed. Each replaces a safeguard, and names the scenario that catches it."""

from copy import copy
from typing import Any

from dynafast._ext.codec import loads
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.client.feed.consumer import Consumer, Phase
from dynafast.client.feed.cursor import Log, Place
from dynafast.client.feed.deliveries import Deliveries
from dynafast.client.feed.logs import LogReaders
from dynafast.core.copies.page_reads import PageReads, _Page
from dynafast.core.feed import log as feed_log
from dynafast.core.feed import polls, reads
from dynafast.core.feed.heirs import LogHandover
from dynafast.core.feed.polls import FeedPolls
from dynafast.core.feed.reads import FeedReads, _Read
from dynafast.core.repair.responses import ABSENT
from dynafast.core.transfer import stream
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Function, Patch, around, during, instead, nothing, showing, skipped

REPORT_W = instead(polls.FeedPolls, "_smallest_quorum", lambda task: task.cluster.facts.write_quorum)


def page_from(seats: int) -> Patch:
    """Let a page count as complete once so many *seats* are heard."""
    return instead(
        _Page, "_is_complete", lambda page, votes, hosts, _: not page.view.quorums.shortfall(votes, seats, hosts)
    )


def _skip_write_back(conclude: Function, read: Any, one: Any) -> object:
    if not one.key.startswith(ATOMIC_PREFIX, 8):
        one.synced = dict(one.heard)
    return conclude(read, one)


def _trust_own_vote(is_majority: Function, read: Any, one: Any, votes: Any) -> object:
    return one.key.startswith(ATOMIC_PREFIX, 8) or is_majority(read, one, votes)


def _read_at_once(send: Function, consumer: Consumer, core: object) -> None:
    for _ in consumer._logs.readers or "1":
        consumer._requests.reading.clear()
        send(consumer, core)


def _drop_absent(take: Function, deliveries: Deliveries, before: bytes, after: bytes) -> object:
    deliveries.states = [(key, state) for key, state in deliveries.states if state[0]]
    return take(deliveries, before, after)


def _without_own_records(read: Function, *given: object) -> object:
    keys, partitions, records = read(*given)
    return keys, partitions, [ABSENT] * len(records)


def _forgive_at_once(check: Function, place: Place) -> None:
    check(place)
    place.losses.clear()


def _ignore_strangers(learn: Function, place: Place, response: dict[str, Any], turn: int, *, new: bool) -> None:
    known = [row for row in response["members"] if row[3] is not None or row[0] in place.logs]
    learn(place, response | {"members": known}, turn, new=new)


def _cursor_after_scan(pass_window: Function, consumer: Consumer, *given: object) -> None:
    pass_window(consumer, *given)
    if consumer._place.scan is None:
        consumer._phase, consumer._place.cursor = Phase.POSITIONING, b""
        for log in consumer._place.logs.values():
            log.position, log.fresh = None, 0


def _begin_at_head(take: Function, logs: LogReaders, id: bytes, log: Log, reader: object, response: Any) -> None:
    log.position = log.position or response["head"]
    take(logs, id, log, reader, response)


def _stay_without_keys(take: Function, logs: LogReaders, id: bytes, log: Any, reader: object, response: Any) -> None:
    if log.position is not None and not response["keys"] and not response["lost"]:
        response["position"] = response["head"] = log.position
    take(logs, id, log, reader, response)


def _merge_as_writes(merger: Function, replica: Replica, partition: int, after: bytes, page: bytes) -> object:
    items = loads(b"\x9f" + page + b"\xff")  # as an array
    for key, record in zip(items[::2], items[1::2], strict=True):
        replica.merge(key, Record.decode(record))
    return merger(replica, partition, after, page)


def _no_own_doubts(match: Function, page: _Page, now: int) -> object:
    page.unsure.clear()
    return match(page, now)


def _keeping(name: str, *, of: int = 0) -> Function:
    """Return a wrapper that takes back every change of an attribute of the argument with the number *of*."""

    def wrapper(original: Function, *given: object) -> None:
        before = copy(getattr(given[of], name))
        original(*given)
        setattr(given[of], name, before)

    return wrapper


bug = showing("feed-complete", "feed-in-order", "feed-no-needless-gap", "no-value-back", "story")
page = showing("feed-complete", "feed-in-order", "story")
BUGS = {
    "serve-unsynced-entries": bug("power-cut-after-a-poll", during(FeedPolls, "_after_sync", WITHOUT_SYNC)),
    "deliver-unsynced-states": bug("power-cut-after-a-read", during(FeedReads, "after_sync", WITHOUT_SYNC)),
    "skip-own-record": bug("write-at-a-fallback", around(reads, "read_records", _without_own_records)),
    "skip-write-back": bug("write-at-one-replica", around(_Read, "_conclude", _skip_write_back)),
    "late-write-back": bug("write-back-after-gc", instead(FeedReads, "_is_stale", lambda *_: False)),
    "overlapping-reads": bug("read-overtaken", around(Consumer, "_send", _read_at_once)),
    "deliver-unchosen": bug("vote-without-majority", around(_Read, "_is_majority", _trust_own_vote)),
    "drop-collected": bug("tombstone-collected", around(Deliveries, "take", _drop_absent)),
    "ignore-lost-logs": bug("logs-trimmed", instead(Place, "lose", nothing)),
    "report-w": bug("atomic-write-in-lost-logs", REPORT_W),
    "forgive-early": bug("logs-trimmed-in-turn", around(Place, "check", _forgive_at_once)),
    "never-forgive": bug("nodes-replaced-in-turn", around(Place, "check", _keeping("losses"))),
    "leave-slow-logs": bug("short-runs", instead(Consumer, "_lingers", lambda *_: False)),
    "log-streams": bug("nodes-replaced-in-turn", around(stream, "PageMerger", _merge_as_writes)),
    "trust-old-log": bug("release-without-logs", instead(feed_log, "_has_logged", lambda *_: True)),
    "give-up-unread-log": bug("another-node-down-at-each-run", instead(Log, "rewind_if_unread", nothing)),
    "skip-unread-log": bug(
        "another-node-down-at-each-run",
        instead(Log, "rewind_if_unread", nothing),
        around(LogReaders, "_take_poll", _begin_at_head),
    ),
    "ignore-strangers": bug("member-comes-and-goes", around(Place, "learn", _ignore_strangers)),
    "leave-with-log": bug("nodes-leave-in-turn", instead(LogHandover, "_candidates", lambda _: [])),
    "leave-with-kept-logs": bug("nodes-leave-in-turn", instead(feed_log.FeedLog, "kept_nodes", lambda _: [])),
    "cursor-after-scan": bug("write-behind-the-scan", around(Consumer, "_pass", _cursor_after_scan)),
    "no-bare-cursor": bug("quiet-prefix", around(LogReaders, "_take_poll", _stay_without_keys)),
    # The next bugs concern PAGE, which reads the existing keys.
    "scan-below-w": page("first-scan-at-a-stale-replica", page_from(1)),
    "page-by-majority": page("page-with-a-write-quorum-of-one", page_from(2)),
    "resolve-by-majority": page(
        "page-with-a-write-quorum-of-one",
        instead(_Read, "_is_heard", lambda read, one: read._is_majority(one, one.heard)),
    ),
    "page-before-sync": page("power-cut-after-a-read", instead(PageReads, "synced", skipped())),
    "page-ignores-differences": page("page-at-a-stale-replica", around(_Page, "_take", _keeping("unsure"))),
    "page-beyond-a-seat": page("page-at-a-stale-replica", during(_Page, "_take", instead(_Page, "_end_at", nothing))),
    "page-skips-unread": page("page-with-an-unreadable-key", instead(_Page, "_end_at", nothing)),
    "page-of-unchosen": page("page-of-a-repaired-vote", around(_Page, "_match", _no_own_doubts)),
    "page-trusts-old-root": page("write-within-a-page", around(PageReads, "_check_again", _keeping("root", of=1))),
    "page-without-seat": page("seat-moves-within-a-page", around(PageReads, "_check_again", _keeping("seats", of=1))),
}
