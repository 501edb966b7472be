"""The roster of ``serve --workers``: what its data folder remembers of the workers, in the file ``workers.json``.

Each worker has its own folder in there, which is called after the number of the worker. From the roster the next start
learns the common name of the workers, their ports, and which of them are members of a cluster, so that no worker
creates a second one. May not: start anything.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

from dynafast.errors import ConfigError, StoreError, StoreFormatError
from dynafast.storage.locking import DirectoryLock, make_directory, make_private, sync_directory
from dynafast.system.files import private

FILE = "workers.json"
_UNFINISHED = FILE + ".new"
_FORMAT = 1
_NO_DATA = frozenset({FILE, _UNFINISHED, "lost+found"})  # the root folder of a disk has a "lost+found"


@dataclass(slots=True)
class Member:
    """A worker that has been ready at least once, and so is a member of a cluster.

    Attributes:
        listen, resp, redis: its ports, to be used again if the settings name none; 0: not known.
        gone: its node has left the cluster or was removed.
    """

    listen: int = 0
    resp: int = 0
    gone: bool = False
    redis: int = 0


@dataclass(slots=True, kw_only=True)
class Roster:
    """What is known of the workers of one folder.

    Attributes:
        folder: the data folder of all workers.
        name: the common part of their names; a worker is called NAME-NUMBER.
        host: their host label.
        members: the workers that are members of a cluster, by number.
    """

    folder: Path
    name: str
    host: str
    members: dict[int, Member] = field(default_factory=dict)

    @classmethod
    def load(cls, folder: Path) -> Self | None:
        """Return the roster of *folder*; None if the folder does not exist or is empty.

        Members whose own folder was removed are left out.

        Raises:
            ConfigError: the folder or its roster cannot be read, or the folder holds other data.
        """
        try:
            found = set(os.listdir(folder)) if folder.exists() else set()
            text = (folder / FILE).read_bytes() if FILE in found else b""
        except OSError as error:
            raise ConfigError(f"data: {folder} cannot be read: {error.strerror}") from error
        if FILE not in found:
            _check_empty(folder, found - _NO_DATA)
            return None
        try:
            fields = json.loads(text)
            members = {int(index): Member(**known) for index, known in fields["members"].items() if index in found}
            for index, member in members.items():
                member.redis = fields.get("redis", {}).get(str(index), 0)
            roster = cls(folder=folder, name=fields["name"], host=fields["host"], members=members)
            known = fields["format"] == _FORMAT
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise ConfigError(f"data: {folder / FILE} is corrupt: restore it, or serve each directory alone") from error
        if not known:
            raise ConfigError(f"data: {folder / FILE} has format {fields['format']}, but this release reads {_FORMAT}")
        return roster

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other processes from running or creating workers in the directory.

        Raises:
            StoreFormatError: another process does so.
            ConfigError: the directory cannot be created.
        """
        try:
            lock = DirectoryLock(self.folder)
        except StoreFormatError:
            raise
        except StoreError as error:
            raise ConfigError(f"data: {error}") from error
        try:
            yield
        finally:
            lock.release()

    def save(self) -> None:
        """Write the roster atomically and sync it to disk. Raises `ConfigError` if that fails."""
        members = {str(index): asdict(member) for index, member in sorted(self.members.items())}
        fields = {
            "format": _FORMAT,
            "name": self.name,
            "host": self.host,
            # Release 0.6.0 reads them only here.
            "redis": {index: member.pop("redis") for index, member in members.items()},
            "members": members,
        }
        text = json.dumps(fields, indent=1) + "\n"
        try:
            make_directory(self.folder)
            if not (self.folder / FILE).exists():
                make_private(self.folder)
            elif (self.folder / FILE).read_text() == text:  # so that workers start on a full disk
                return
            with open(self.folder / _UNFINISHED, "w", opener=private) as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
            (self.folder / _UNFINISHED).replace(self.folder / FILE)
            sync_directory(self.folder)
        except OSError as error:
            raise ConfigError(f"data: {self.folder / FILE} cannot be written: {error.strerror}") from error


def refuse_workers_folder(folder: Path) -> None:
    """Raise `ConfigError` if *folder* belongs to workers: a single node would begin an empty store beside theirs."""
    if (folder / FILE).exists():
        raise ConfigError(
            f"data: {folder} was made by serve --workers: give --workers, or the directory of one of them, "
            f"as in --data {folder / '0'}"
        )


def _check_empty(folder: Path, found: set[str]) -> None:
    if "CURRENT" in found:
        raise ConfigError(
            f"data: {folder} has the data of one node: leave --workers out, or choose another directory for workers"
        )
    if found:
        raise ConfigError(f"data: {folder} holds {min(found)}, so it is not for workers: choose an empty one")
