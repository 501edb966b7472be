"""One run of a backup: saves what has changed if it can, and otherwise everything.

May not: touch a socket, a clock or a random source, or files except through the repository; wait.
"""

from collections.abc import Generator
from functools import partial
from math import ceil
from typing import Any, NamedTuple

from dynafast._ext.clock import to_ms
from dynafast._ext.keys import item_key
from dynafast._ext.states import StatePage
from dynafast.client.calls import Call, Step
from dynafast.client.feed import Change
from dynafast.copies.backups.files import ID_SIZE, Summary, Writer, file_name
from dynafast.copies.backups.repository import BackupError, UnusableError, WrongDirectoryError
from dynafast.copies.backups.series import Backups
from dynafast.copies.jobs import Job, now, of_source
from dynafast.copies.lag import await_other_regions
from dynafast.copies.lanes import write_with_bases
from dynafast.copies.pipeline import Meter, OnProgress, Page, awaited, copy, retried
from dynafast.copies.sources import StalledError, StateSource, UnreadLogsError, definitions, present_states
from dynafast.copies.states import scope_text, worth_saving
from dynafast.dynamodb.layout import CATALOG_KEY
from dynafast.errors import AccessDeniedError, BadCursorError, ConfigError, FeedGapError, RefusedError
from dynafast.protocol import ATOMIC_PREFIX

TIMEOUT_S = 30.0  # without progress, by default
_IN_AN_OUTAGE = "Every backup is full until they are back, replaced or removed"
_AFTER_A_GAP = "That is expected after nodes were removed or replaced. Otherwise back up more often, or raise --feed"


class Saved(NamedTuple):
    """A new backup.

    Attributes:
        size: the bytes of its file.
        reason: why it is full; None: it is an increment.
        gaps: a clause about each reason why it may lack acknowledged writes. With any, the run has failed.
    """

    summary: Summary
    size: int
    reason: str | None
    gaps: list[str]

    @property
    def failure(self) -> str | None:
        """Why the run has failed; None: the backup is complete."""
        if not self.gaps:
            return None
        remedy = "Make another once dynafast status shows all nodes up, and no hints"
        return f"backup {self.summary.number} is kept, but is incomplete: {'; '.join(self.gaps)}. {remedy}"


def save(
    backups: Backups,
    prefix: bytes = b"",
    *,
    full: bool = False,
    local: bool = False,
    timeout_s: float = TIMEOUT_S,
    rate: float | None = None,
    progress: OnProgress | None = None,
) -> Job[Saved]:
    """Add a backup of the source cluster to a repository. `dynafast.backup` describes the arguments."""
    summary, status = yield from of_source(partial(begin, prefix=prefix, local=local))
    if is_unfinished_standby(status):
        raise BackupError(
            "the cluster is a standby whose mirror is copying all keys, so a backup would lack some:"
            " wait for the copy to end, or back up the source"
        )
    start = yield from now()
    catalog = _Catalog(summary, timeout_s)
    yield from catalog.begin()
    with backups.writing(create=True):
        _check_source(backups, summary)
        if not backups.last:
            backups.set_range(1, 0)
        summary = summary._replace(number=backups.last + 1)
        backups.unmark(summary.number)  # an earlier backup with this number may have been deleted by hand
        stored_size = sum(member["bytes"] or 0 for member in status["members"])
        shortfall = None if local else (yield from await_other_regions(status, start, timeout_s))
        if shortfall is not None:
            # With an unknown lag, the backup vouches for no time at all.
            lag_ms = summary.time_ms if shortfall.lag_s is None else ceil(shortfall.lag_s * 1000)
            summary = summary._replace(lag_ms=min(summary.time_ms, lag_ms))

        def write(source: StateSource, parent: Summary | None = None) -> Job[Saved]:
            meter = Meter("backup", progress, rate=rate, part=None if parent else lambda: source.part)
            if shortfall is not None:
                source.gaps.append(str(shortfall))
            planned = summary._replace(parent=parent and parent.id)
            written, size = yield from _write(backups, planned, source, meter, catalog, stored_size)
            return Saved(written, size, reason, source.gaps)

        reason: str | None
        if local:
            reason = "a backup of one region has no increments"
            return (yield from write(StateSource(prefix, None, timeout_s, logs=False, local=True)))
        parent, reason = (None, "--full was given") if full else _parent(backups)
        has_feed = "feed" in status  # asking for a feed that is off would add to the nodes' counts of errors
        if not has_feed:
            parent, reason = None, f"node {status['node']} runs without --feed"
        if parent is not None:
            # The feed has all writes since the parent, even hinted ones.
            try:
                return (yield from write(StateSource(prefix, parent.cursor, timeout_s), parent))
            except UnreadLogsError as error:
                reason = f"{error}. {_IN_AN_OUTAGE}"
                has_feed = False
            except StalledError:
                reason = (
                    f"one node is down, and another has lost its part of the change feed since backup {parent.number}"
                )
            except FeedGapError:
                reason = f"the change feed has a gap since backup {parent.number}. {_AFTER_A_GAP}"
            except BadCursorError:
                reason = f"backup {parent.number} has no valid position in the change feed"
            except RefusedError as error:
                reason = _without_feed(error)
        try:
            if has_feed:
                return (yield from write(StateSource(prefix, None, timeout_s)))
        except UnreadLogsError as error:
            reason = f"{error}. {_IN_AN_OUTAGE}"
        except FeedGapError:
            reason = "the change feed had a gap during this run, so the next is full too: raise --feed or --feed-size"
        except RefusedError as error:
            reason = _without_feed(error)
        return (yield from write(StateSource(prefix, None, timeout_s, logs=False)))


def is_unfinished_standby(status: dict[str, Any]) -> bool:
    """Whether a cluster is a standby whose mirror is copying all keys."""
    return not (status.get("standby") or {}).get("complete", True)


def begin(call: Call, prefix: bytes, *, local: bool) -> Generator[Step, Any, tuple[Summary, dict[str, Any]]]:
    """Return the summary of a full backup that begins now, without its number, and the status of the cluster."""
    status = yield from call.status()
    standby, time_ms = status.get("standby") or {}, to_ms(call._core.time)
    lag_ms = min(time_ms, round(standby["lag_seconds"] * 1000)) if standby.get("source") else None
    id, region = call._core.random.randbytes(ID_SIZE), status["cluster"].get("region") if local else None
    if local and region is None:
        raise ConfigError("this cluster has no regions: omit --local")
    return Summary(0, id, None, status["cluster"]["id"], prefix, time_ms, lag_ms=lag_ms, region=region), status


class _Catalog:
    """Notices which definitions of tables change during a backup.

    Those are saved again at the end. Otherwise a table that was created meanwhile could have items but no definition,
    and one that was deleted could come back with a part of its items.
    """

    def __init__(self, summary: Summary, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._summary = summary
        self._before: dict[bytes, bytes] = {}

    def begin(self) -> Job[None]:
        """Note the `definitions` that the backup covers. Call this before any key is read."""
        self._before = yield from self._read()

    def changes(self) -> Job[StatePage]:
        """Return the states of the records that have changed since."""
        names = {name for name, _ in self._before.items() ^ (yield from self._read()).items()}
        keys = [ATOMIC_PREFIX + item_key(CATALOG_KEY, name) for name in sorted(names)]
        return StatePage.of((yield from retried(partial(_states, keys, self.timeout_s))))

    def _read(self) -> Job[dict[bytes, bytes]]:
        if self._summary.region is not None:
            return {}
        read = partial(of_source, partial(definitions, prefix=self._summary.prefix))
        try:
            return (yield from retried(partial(awaited, read, self.timeout_s)))
        except AccessDeniedError as error:
            if error.code != "forbidden":
                raise
            return {}


def _states(keys: list[bytes], timeout_s: float) -> Job[list[Change]]:
    return awaited(partial(present_states, keys), timeout_s)


def _without_feed(error: RefusedError) -> str:
    """Return why a run is full, or raise *error* unless it says that a node lacks the feed."""
    if error.code != "no-feed":
        raise error
    return str(error)


def _check_source(backups: Backups, new: Summary) -> None:
    """Refuse a repository whose newest readable backup is of other data."""
    for number in reversed(backups.sizes()):
        try:
            summary = backups.summary(number)
        except UnusableError:
            continue
        if summary.cluster != new.cluster:
            raise WrongDirectoryError(
                f"{backups.location} has backups of cluster {summary.cluster}, and this is {new.cluster}:"
                " name another directory, or the right cluster with --at"
            )
        if summary.prefix != new.prefix:
            raise WrongDirectoryError(
                f"{backups.location} has backups of {scope_text(summary.prefix)}, but --prefix and the token select"
                f" {scope_text(new.prefix)}: name another directory"
            )
        if summary.region != new.region:  # a prune could otherwise delete the last backup that has the atomic keys
            kind = "the whole cluster" if summary.region is None else f"region {summary.region}, made with --local"
            raise WrongDirectoryError(f"{backups.location} has backups of {kind}: name another directory")
        return


def _parent(backups: Backups) -> tuple[Summary | None, str | None]:
    """Return the backup that the next can continue, or else why there is none."""
    if not backups.last:
        return None, "it is the first"
    try:
        last = backups.unmarked_chain(backups.last)[-1]
    except UnusableError as error:
        return None, str(error)
    if last.pending_hints:  # the feed would not bring a write that was on a replica already
        return None, f"backup {last.number} is incomplete"
    if last.cursor is None:
        return None, f"backup {last.number} was made without the change feed"
    return last, None


class _BackupSink(NamedTuple):
    writer: Writer
    timeout_s: float

    def write(self, page: Page[StatePage]) -> Job[None]:
        return write_with_bases(page.content, partial(_states, timeout_s=self.timeout_s), self.store)

    def store(self, page: StatePage) -> Job[None]:
        yield from ()
        for part in worth_saving(page):
            self.writer.write(part)


def _write(
    backups: Backups, summary: Summary, source: StateSource, meter: Meter, catalog: _Catalog, estimate: int
) -> Job[tuple[Summary, int]]:
    """Write the file, and then the index. The cursor is in the file, so neither exists without the other."""
    with backups.repository.replacing(file_name(summary.number), estimate) as file:
        writer = Writer(file)
        sink = _BackupSink(writer, catalog.timeout_s)
        yield from copy(source, sink, meter)
        yield from sink.store((yield from catalog.changes()))
        summary = writer.finish(summary._replace(cursor=source.cursor, pending_hints=bool(source.gaps)))
    backups.set_range(backups.first, summary.number)
    return summary, writer.size
