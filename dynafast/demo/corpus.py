"""Lists the files that ``dynafast demo`` stores: all regular files in a folder and the folders below it."""

import os
import sysconfig
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from dynafast.protocol.limits import KEY_MAX, VALUE_MAX

# Folders in the standard library that are no part of it: installed packages, and files that Python has compiled.
FOREIGN_FOLDERS = frozenset({"site-packages", "dist-packages", "__pycache__"})


@dataclass(frozen=True, slots=True)
class Item:
    """One file to store. Its key is its path relative to the root of the corpus; its size is that at the listing."""

    key: bytes
    path: Path
    size: int


@dataclass(frozen=True, slots=True)
class Corpus:
    """The files to store, ordered by key, and how many were left out: reason -> number of files."""

    root: Path
    items: tuple[Item, ...]
    left_out: dict[str, int]

    @property
    def size(self) -> int:
        """The size of all files together, in bytes."""
        return sum(item.size for item in self.items)


def standard_library() -> Path:
    """Return the folder of the running Python's standard library."""
    return Path(sysconfig.get_path("stdlib"))


def collect(root: Path) -> Corpus:
    """List the regular files in *root* and below, without following links.

    Raises:
        OSError: *root* is not a folder, or cannot be read.
    """
    root = root.resolve(strict=True)
    items: list[Item] = []
    left_out: Counter[str] = Counter()
    os.scandir(root).close()  # raises if the root cannot be read; unreadable folders below it are only left out
    pending = [(str(root), "")]  # folders to list, each with the name of the `FOREIGN_FOLDERS` that it is in
    while pending:
        folder, foreign = pending.pop()
        try:
            entries = list(os.scandir(folder))
        except OSError:  # no permission, or the folder is gone since it was listed
            left_out["unreadable directories"] += 1
            continue
        for entry in entries:
            if entry.is_dir(follow_symlinks=False):
                pending.append((entry.path, foreign or (entry.name if entry.name in FOREIGN_FOLDERS else "")))
                continue
            key = os.fsencode(os.path.relpath(entry.path, root))
            try:
                size = entry.stat(follow_symlinks=False).st_size
            except FileNotFoundError:
                left_out["gone"] += 1
                continue
            reason = f"in {foreign}" if foreign else _reason_against(entry, key)
            if reason is None:
                items.append(Item(key, Path(entry.path), size))
            else:
                left_out[reason] += 1
    return Corpus(root, tuple(sorted(items, key=lambda item: item.key)), dict(sorted(left_out.items())))


def _reason_against(entry: os.DirEntry[str], key: bytes) -> str | None:
    """Return why the demo cannot store the file *entry*; None if it can."""
    if entry.is_symlink():
        return "links"
    if not entry.is_file(follow_symlinks=False):
        return "not regular"
    if entry.stat(follow_symlinks=False).st_size > VALUE_MAX:
        return f"over {VALUE_MAX >> 20} MiB"
    if len(key) > KEY_MAX:
        return "with too long a path"
    return None if os.access(entry.path, os.R_OK) else "unreadable"
