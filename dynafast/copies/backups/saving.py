"""One run of a backup: saves what has changed if it can, and otherwise everything.

May not: touch a socket, a clock or a random source, or files except through the repository; wait.
"""

from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from dynafast._ext.clock import to_ms
from dynafast._ext.states import StatePage
from dynafast.client.calls import Call, Step
from dynafast.copies.backups.files import Summary, Writer, file_name
from dynafast.copies.backups.repository import BackupError, UnusableError, WrongDirectoryError
from dynafast.copies.backups.series import Backups
from dynafast.copies.handoff import await_handoff
from dynafast.copies.jobs import Job, of_source
from dynafast.copies.pipeline import Meter, OnProgress, Page, copy, retried
from dynafast.copies.sources import StalledError, StateSource, UnreadLogsError, definitions
from dynafast.copies.states import scope_text, worth_saving
from dynafast.errors import AccessDeniedError, BadCursorError, ConfigError, FeedGapError, RefusedError

TIMEOUT_S = 30.0  # without progress, by default
_AFTER_A_GAP = "That is expected after nodes were removed or replaced. Otherwise back up more often, or raise --feed"


class Saved(NamedTuple):
    """A new backup, the bytes of its file, and why it is full; None: it is an increment."""

    summary: Summary
    size: int
    reason: str | None


def save(
    backups: Backups,
    prefix: bytes = b"",
    *,
    full: bool = False,
    local: bool = False,
    timeout_s: float = TIMEOUT_S,
    rate: float | None = None,
    progress: OnProgress | None = None,
    warn: Callable[[str], object] | None = None,
) -> Job[Saved]:
    """Add a backup of the source cluster to a repository. `dynafast.backup` describes the arguments."""
    name, slash, _ = prefix.partition(b"/")
    with suppress(AccessDeniedError):
        if slash and not local and (yield from of_source(partial(definitions, prefix=prefix))):
            raise ConfigError(f"this prefix leaves out a table's definition: use --prefix {name.decode()}")
    summary, status = yield from of_source(partial(_begin, prefix=prefix, local=local))
    with backups.writing(create=True):
        _check_source(backups, summary)
        if not backups.last:
            backups.set_range(1, 0)
        summary = summary._replace(number=backups.last + 1)
        backups.unmark(summary.number)  # an earlier backup with this number may have been deleted by hand
        outage: str | None = None  # why the feed cannot be read, although it is on
        stored_size = sum(member["bytes"] or 0 for member in status["members"])

        def write(source: StateSource, warning: str | None, parent: Summary | None = None) -> Job[Saved]:
            meter = Meter("backup", progress, rate=rate, part=None if parent else lambda: source.part)
            planned = summary._replace(parent=parent and parent.id, pending_hints=warning is not None)
            saved = yield from _write(backups, planned, source, meter, reason, stored_size)
            if warning is not None and warn is not None:
                warn(f"{warning}. The first backup after their delivery has them")
            if outage is not None and warn is not None:
                warn(f"{outage}, so every backup is full until they are back, replaced or removed")
            return saved

        reason: str | None
        if local:
            reason = "a backup of one region has no increments"
            warning = yield from _await_hints(timeout_s, local=True)
            return (yield from write(StateSource(prefix, None, timeout_s, logs=False, local=True), warning))
        parent, reason = (None, "--full was given") if full else _parent(backups)
        has_feed = "feed" in status  # asking for a feed that is off would add to the nodes' counts of errors
        if not has_feed:
            parent, reason = None, f"node {status['node']} runs without --feed"
        if parent is not None:
            # The feed has all writes since the parent, even hinted ones. Earlier ones are logged again on delivery.
            warning = (yield from _await_hints(0)) if parent.pending_hints else None
            try:
                return (yield from write(StateSource(prefix, parent.cursor, timeout_s), warning, parent))
            except UnreadLogsError as error:
                reason = outage = str(error)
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
        warning = yield from _await_hints(timeout_s)
        try:
            if has_feed and outage is None:
                return (yield from write(StateSource(prefix, None, timeout_s), warning))
        except UnreadLogsError as error:
            reason = outage = str(error)
        except FeedGapError:
            reason = "the change feed had a gap during this run, so the next is full too: raise --feed or --feed-size"
        except RefusedError as error:
            reason = _without_feed(error)
        return (yield from write(StateSource(prefix, None, timeout_s, logs=False), warning))


def _begin(call: Call, prefix: bytes, *, local: bool) -> Generator[Step, Any, tuple[Summary, dict[str, Any]]]:
    """Return the summary of a full backup that begins now, without its number, and the status of the cluster."""
    status = yield from call.status()
    standby, time_ms = status.get("standby") or {}, to_ms(call._core.time)
    if not standby.get("complete", True):
        raise BackupError(
            "the cluster is a standby whose mirror is copying all keys, so a backup would lack some:"
            " wait for the copy to end, or back up the source"
        )
    lag_ms = min(time_ms, round(standby["lag_seconds"] * 1000)) if standby.get("source") else None
    id, region = call._core.random.randbytes(16), status["cluster"].get("region") if local else None
    if local and region is None:
        raise ConfigError("this cluster has no regions: omit --local")
    return Summary(0, id, None, status["cluster"]["id"], prefix, time_ms, lag_ms=lag_ms, region=region), status


def _await_hints(timeout_s: float, *, local: bool = False) -> Job[str | None]:
    """Wait for hinted handoff. Return a warning if hints may remain."""
    return (yield from retried(partial(await_handoff, timeout_s, local=local))).warning("this backup")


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
    if last.cursor is None:
        return None, f"backup {last.number} was made without the change feed"
    return last, None


class _BackupSink(NamedTuple):
    writer: Writer

    def write(self, page: Page[StatePage]) -> Job[None]:
        yield from ()
        for part in worth_saving(page.content):
            self.writer.write(part)


def _write(
    backups: Backups, summary: Summary, source: StateSource, meter: Meter, reason: str | None, estimate: int
) -> Job[Saved]:
    """Write the file, and then the index. The cursor is in the file, so neither exists without the other."""
    with backups.repository.replacing(file_name(summary.number), estimate) as file:
        writer = Writer(file)
        yield from copy(source, _BackupSink(writer), meter)
        summary = writer.finish(summary._replace(cursor=source.cursor))
    backups.set_range(backups.first, summary.number)
    return Saved(summary, writer.size, reason)
