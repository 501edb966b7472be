"""What programs call, under the names that `dynafast` exports."""

import logging
import operator
import os
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import NamedTuple

from dynafast._ext.client.arguments import as_bytes, as_seconds
from dynafast._ext.client.core import check_timeout
from dynafast.client.blocking import Client
from dynafast.copies.backups import restoring
from dynafast.copies.backups.locations import backups_at
from dynafast.copies.backups.pruning import prune
from dynafast.copies.backups.saving import TIMEOUT_S, save
from dynafast.copies.driver import run
from dynafast.copies.formats.doubts import Doubt
from dynafast.copies.mirror import Mirror
from dynafast.copies.pipeline import OnProgress, Progress
from dynafast.copies.results import PrefixChanges, RestoreResult, TableOutcome
from dynafast.copies.scope import Scope
from dynafast.dynamodb.layout import is_table_name
from dynafast.errors import AccessDeniedError, BackupError, ConfigError, IncompleteError
from dynafast.security.tokens import claim

__all__ = [
    "BackupResult",
    "PrefixChanges",
    "Progress",
    "RestoreResult",
    "TableOutcome",
    "backup",
    "covered_prefix",
    "mirror",
    "restore",
]

_log = logging.getLogger("dynafast")


class BackupResult(NamedTuple):
    """A backup that has been made.

    Attributes:
        number: its place in the directory or bucket, from 1.
        full: whether it has everything; otherwise it is an increment of the one before.
        reason: why it is full; None for an increment.
        time: it has every write that was acknowledged before this time, in seconds of Unix time.
        keys, deletions: how many keys and items it has with values, and how many without.
        size: bytes of its file.
    """

    number: int
    full: bool
    reason: str | None
    time: float
    keys: int
    deletions: int
    size: int


def backup(
    client: Client,
    location: str | os.PathLike[str],
    *,
    prefix: bytes | str = b"",
    full: bool = False,
    local: bool = False,
    keep: int | None = None,
    rate: float | None = None,
    timeout: float | timedelta = TIMEOUT_S,
    progress: OnProgress | None = None,
) -> BackupResult:
    """Add a backup of a running cluster to a directory or a bucket, as ``dynafast backup`` does.

    The first is full. If all nodes run with ``--feed``, later ones save only what has changed. A call that fails or is
    interrupted leaves the earlier backups as they were. A full backup first waits for hinted handoff
    (docs/operations/backup.md).

    Args:
        client: a client of the cluster. Other threads may use it meanwhile.
        location: a directory, or ``s3://BUCKET/PREFIX``, which needs the extra ``s3``.
        prefix: save only the keys that begin with it, their items, and the tables whose names do.
        full: save everything, even if an increment is possible.
        local: save only the ordinary keys, as the client's region has them. That works while the region is cut off.
        keep: afterwards, delete all but so many of the newest backups; None: delete none.
        rate: read at most so many keys per second; None: no limit.
        timeout: seconds without progress after which a page is retried. It is tried three times.
        progress: is called with a `Progress` after each page, in the calling thread.

    Raises:
        IncompleteError: the backup is kept, but may lack acknowledged writes, or old ones could not be deleted.
        BackupError: the location cannot be written, another run is writing to it, or it has backups of other data.
        UnavailableError: too few nodes respond.
    """
    check_arguments(client, rate)
    if keep is not None and operator.index(keep) < 1:
        raise ConfigError(f"keep must be at least 1, got {keep}")
    backups, covered = backups_at(location), covered_prefix(client, as_bytes(prefix, "a prefix"))
    job = save(backups, covered, full=full, local=local, timeout_s=as_seconds(timeout), rate=rate, progress=progress)
    saved = run(job, source=client)
    found = saved.summary
    result = BackupResult(
        found.number, found.parent is None, saved.reason, found.data_ms / 1000, found.keys, found.deletions, saved.size
    )
    failures = [saved.failure] if saved.failure else []
    try:
        if keep is not None:
            prune(backups, keep, scheduled=True, progress=progress)
    except BackupError as error:
        failures.append(str(error))
    if failures:
        raise IncompleteError("; ".join(failures), result)
    return result


def restore(
    client: Client,
    location: str | os.PathLike[str],
    *,
    to: int | datetime | None = None,
    prefix: bytes | str = b"",
    exclude: bytes | str | Iterable[bytes | str] = (),
    new_prefix: bytes | str | None = None,
    table: str | None = None,
    new_name: str | None = None,
    overwrite: bool = False,
    exact: bool = False,
    dry_run: bool = False,
    accept: Iterable[str] = (),
    rate: float | None = None,
    timeout: float | timedelta = TIMEOUT_S,
    progress: OnProgress | None = None,
) -> RestoreResult:
    """Restore a backup into a cluster of any shape, as ``dynafast restore`` does.

    All files are verified before anything is written. To finish a call that has failed later, repeat it with
    *overwrite*. Warnings go to the logger ``dynafast`` (docs/operations/backup.md).

    Args:
        client: a client of the cluster. Other threads may use it meanwhile.
        location: a directory, or ``s3://BUCKET/PREFIX``, which needs the extra ``s3``.
        to: the number of the backup, or a time with a time zone for the newest backup until then; None: the newest.
        prefix: restore only the keys that begin with it, their items, and the tables whose names do.
        exclude: one or several prefixes, whose keys and tables are neither written nor deleted.
        new_prefix: restore beside the live data. It takes the place of *prefix* in each name.
        table: restore only this DynamoDB table. Tables need the extra ``dynamodb``.
        new_name: give that table this name.
        overwrite: allow a cluster with data, and replace the keys, items and tables' definitions that the backup has.
        exact: as *overwrite*, and delete the keys, items and tables that the backup lacks.
        dry_run: write nothing, and return what the restore would do, with its `RestoreResult.changes`.
        accept: the doubts that do not fail the restore, of "incomplete", "empty", "unused" and "differences".
        rate: write at most so many keys per second; None: no limit.
        timeout: seconds without progress after which the restore fails.
        progress: is called with a `Progress` after each page, in the calling thread.

    Raises:
        IncompleteError: a table is not as it was saved. All else is restored.
        BackupError: a file is missing or corrupt, the backup is doubtful, or the cluster has data in the way.
        WriteUncertainError: too few nodes respond.
    """
    check_arguments(client, rate)
    for name in (table, new_name):
        if name is not None and not is_table_name(name):
            raise ConfigError(f"a table's name has 3 to 255 letters, digits, '_', '-' or '.'; got {name!r}")
    excluded = [exclude] if isinstance(exclude, bytes | str) else list(exclude)
    if (table is None and new_name is not None) or (table is not None and (prefix or excluded or new_prefix)):
        raise ConfigError("new_name needs a table, and a table cannot be combined with prefix, exclude or new_prefix")
    if not all(excluded) or new_prefix in ("", b""):
        raise ConfigError("exclude and new_prefix take no empty prefix")
    if isinstance(to, datetime) and to.utcoffset() is None:
        raise ConfigError(f"to needs a time zone, such as tzinfo=datetime.UTC; got {to}")
    chosen = as_bytes(prefix, "a prefix")
    renaming = None if new_prefix is None else (chosen, as_bytes(new_prefix, "a prefix"))
    request = restoring.Request(
        to=to if to is None or isinstance(to, datetime) else operator.index(to),
        scope=Scope(chosen, tuple(as_bytes(one, "a prefix") for one in excluded), renaming, table, new_name),
        overwrite=overwrite,
        exact=exact,
        dry_run=dry_run,
        rate=rate,
        timeout_s=check_timeout(as_seconds(timeout)),
        progress=progress,
        warn=_log.warning,
        accepted=_doubts(accept),
    )
    result = run(restoring.restore(backups_at(location), request), target=client)
    if failures := [str(one.failure) for one in result.tables if one.failure is not None]:
        raise IncompleteError("; ".join(failures), result)
    return result


def _doubts(accept: Iterable[str]) -> frozenset[Doubt]:
    names = [accept] if isinstance(accept, str) else list(accept)
    if not all(name in restoring.DOUBTS for name in names):
        raise ConfigError(f"accept takes only {', '.join(restoring.DOUBTS)}; got {names!r}")
    return frozenset(map(Doubt, names))


def mirror(
    source: Client,
    target: Client,
    *,
    once: bool = False,
    rate: float | None = None,
    timeout: float | timedelta = TIMEOUT_S,
    progress: OnProgress | None = None,
    lag: Callable[[float], object] | None = None,
) -> int:
    """Keep a standby cluster up to date, as ``dynafast mirror`` does. With *once*, return how many changes it applied.

    Otherwise the call ends only with an error. To stop it, raise one in *lag*. Its position is stored in the standby,
    so another call resumes there. Events go to the logger ``dynafast`` (docs/operations/standby.md).

    Args:
        source: a client of the cluster to copy, whose nodes all run with ``--feed``.
        target: a client of an empty cluster or of a standby of *source*, with an admin token if it needs one.
        once: end when the standby has every write that was acknowledged before the call.
        rate: copy at most so many keys per second; None: no limit.
        timeout: seconds without progress after which it gives up at the start, or with *once*. Otherwise it waits.
            With *once*, a stuck feed gets three waits. The first is this long, and each further one twice as long.
        progress: is called with a `Progress` after each page of a full copy, in the calling thread.
        lag: is called about once a second with the standby's lag in seconds, likewise.

    Raises:
        RefusedError: the target has data that no mirror of this source has written, it has been promoted, another
            mirror has taken over, or the source has no feed. With the code ``would-lose``, the source has accepted a
            loss of data that the standby may still have.
        UnavailableError: with *once*, too few nodes of either cluster respond.
        IncompleteError: with *once*, a node of the standby that is down may keep keys that the source has deleted.
    """
    check_arguments(source, rate)
    check_arguments(target, rate)
    job = Mirror(
        notify=_log.info,
        checkpointed=lambda _role, lag_s: lag and lag(lag_s),
        progress=progress,
        timeout_s=check_timeout(as_seconds(timeout)),
        rate=rate,
        once=once,
    )
    return run(job.run(), source=source, target=target)


def check_arguments(client: Client, rate: float | None) -> None:
    """Raise an error for arguments that all calls of this module have."""
    if not isinstance(client, Client):
        raise TypeError(f"client must be a dynafast.Client, not {type(client).__name__}. In async code, use a thread")
    if rate is not None and not rate > 0:
        raise ConfigError(f"rate must be a positive number of keys per second, got {rate!r}")


def covered_prefix(client: Client, prefix: bytes) -> bytes:
    """Return the prefix of the keys that a client reaches: its token may allow fewer than it asks for."""
    token = client._core.token
    allowed = claim(token() if callable(token) else token, "prefix").encode()
    if not (allowed.startswith(prefix) or prefix.startswith(allowed)):
        raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")
    return max(prefix, allowed)
