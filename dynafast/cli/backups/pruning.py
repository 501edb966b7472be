"""Deletes old backups. The oldest one that stays is merged into a full one first, so nothing needs the others."""

from contextlib import ExitStack

from dynafast._ext.clock import from_ms
from dynafast.cli.backups.directory import Directory
from dynafast.cli.backups.files import BackupError, UnusableError, Writer, read_states
from dynafast.cli.backups.merging import merged, without_expired
from dynafast.cli.output import progress


def prune(directory: Directory, keep: int, *, lazy: bool = False) -> int:
    """Keep only the newest backups, and return how many were deleted. Raises BackupError.

    With *lazy*, a merge waits until there are twice as many, since it rewrites all data.
    """
    first = max(directory.first, directory.last - keep + 1)
    old = [number for number in directory.numbers() if number < first]
    if not old and first == directory.first:
        return 0
    with ExitStack() as locks:
        try:
            if directory.summary(first).parent is None:
                _verify(directory, first)
                locks.enter_context(directory.without_readers())
            elif lazy and first - directory.first < keep:
                return 0
            else:
                _merge(directory, first, locks)
        except UnusableError as error:
            remedy = "keep fewer, so that the oldest to keep is one that dynafast backup --verify accepts"
            raise BackupError(f"nothing was pruned, since {error}: {remedy}") from error
        except BackupError as error:
            raise BackupError(f"nothing was pruned: {error}") from error
        directory.set_range(first, directory.last)
        for number in old:
            directory.file(number).unlink()
    return len(old)


def _verify(directory: Directory, number: int) -> None:
    with progress("verify") as show:
        for count, _ in enumerate(read_states(directory.file(number))):
            if count % 4096 == 0:
                show(count, None)


def _merge(directory: Directory, number: int, locks: ExitStack) -> None:
    """Replace an increment by a full backup of the same moment, and leave *locks* holding off readers."""
    with merged(directory, number) as backup, directory.replacing(directory.file(number)) as file:
        writer, then = Writer(file), from_ms(backup.summary.time_ms)
        with progress("merge") as show:
            states = (without_expired(state, then) for state in backup.latest(show))
            writer.write(state for state in states if state.versions or state.fence)
        writer.finish(backup.summary._replace(parent=None))
        locks.enter_context(directory.without_readers())
