"""Deletes old backups. The oldest one that stays is merged into a full one first, so nothing needs the others."""

from contextlib import ExitStack, suppress

from dynafast._ext.clock import from_ms
from dynafast.copies.backups.files import Writer, file_name
from dynafast.copies.backups.merging import merged
from dynafast.copies.backups.repository import BackupError, UnusableError
from dynafast.copies.backups.series import Backups
from dynafast.copies.pipeline import Meter, OnProgress


def prune(
    backups: Backups,
    keep: int,
    *,
    lazy: bool = False,
    progress: OnProgress | None = None,
    scheduled: bool = False,
) -> int:
    """Keep only the newest backups, and return how many were deleted. Raises BackupError.

    With *lazy*, a merge waits until there are twice as many, since it rewrites all data.

    Nothing is deleted while the oldest backup to keep is unusable. A prune that is *scheduled* after each run
    believes the markers, so that it does not find the same corruption every time.

    The newest complete backup is never deleted, since incomplete ones cannot take its place.
    """
    with backups.writing(create=False), ExitStack() as locks:
        first = max(backups.first, backups.last - keep + 1)
        complete = _newest_complete(backups)
        if complete is not None and complete < first:
            raise BackupError(f"nothing was pruned, since backup {complete} is the last complete one: make another")
        old = [number for number in backups.sizes() if number < first]
        if not old and first == backups.first:
            return 0
        try:
            summary = backups.summary(first)
            if lazy and summary.parent is not None and first - backups.first < keep:
                return 0
            if scheduled:
                backups.unmarked_chain(first)
            if summary.parent is None:
                backups.verify(first, Meter("verify", progress, summary.keys + summary.deletions))
                locks.enter_context(backups.without_readers())
            else:
                _merge(backups, first, locks, progress)
        except UnusableError as error:
            if scheduled and _has_recovered(backups, first):
                raise BackupError(f"old backups stay until the oldest one to keep can be restored: {error}") from error
            remedy = "keep fewer, so that the oldest to keep is one that dynafast backup --verify accepts"
            raise BackupError(f"nothing was pruned, since {error}: {remedy}") from error
        except BackupError as error:
            raise BackupError(f"nothing was pruned: {error}") from error
        backups.set_range(first, backups.last)
        for number in old:
            backups.delete(number)
    return len(old)


def _newest_complete(backups: Backups) -> int | None:
    for number in reversed(backups.sizes()):
        with suppress(UnusableError):
            if number >= backups.first and not backups.summary(number).pending_hints:
                return number
    return None


def _has_recovered(backups: Backups, unusable: int) -> bool:
    """Whether the newest backup has no known problem, and its chain begins after an unusable backup."""
    try:
        return backups.unmarked_chain(backups.last)[0].number > unusable
    except UnusableError:
        return False


def _merge(backups: Backups, number: int, locks: ExitStack, progress: OnProgress | None) -> None:
    """Replace an increment by a full backup of the same moment, and leave *locks* holding off readers."""
    sizes = backups.sizes()
    with (
        merged(backups, number, Meter("verify", progress)) as backup,
        backups.repository.replacing(
            file_name(number), sum(sizes[one.number] for one in backups.chain(number))
        ) as file,
    ):
        writer, meter = Writer(file), Meter("merge", progress, backup.count)
        for page in backup.pages():
            writer.write(page.current(from_ms(backup.summary.time_ms)))
            meter.add(len(page))
        writer.finish(backup.summary._replace(parent=None))
        locks.enter_context(backups.without_readers())
