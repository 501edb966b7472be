"""Which mutants there are: those that a seed draws from the files that can lose data, the named ones, and verdicts."""

import hashlib
import tomllib
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import NamedTuple

from click import ClickException

from tests.mutants.mutations import Mutant, SourceFile

HERE = Path(__file__).parent
NAMED = HERE / "named.toml"
VERDICTS = HERE / "verdicts.txt"

# The code that decides what is stored, acknowledged, moved and deleted, as far as the simulator runs it.
CAN_LOSE_DATA = (
    "_ext/clock.pyx",
    "_ext/staging.pyx",
    "_ext/client/exchange*",
    "_ext/data/*",
    "_ext/request/*",
    "dynafast/client/counters/*",
    "dynafast/client/feed/*",
    "dynafast/core/cluster/*",
    "dynafast/core/copies/*",
    "dynafast/core/feed/*",
    "dynafast/core/gc/*",
    "dynafast/core/health/timekeeper.py",
    "dynafast/core/membership/*",
    "dynafast/core/repair/*",
    "dynafast/core/transfer/*",
)
# Files among those that only balance, prefetch, report or wrap.
CANNOT_LOSE_DATA = (
    "_ext/data/placement.pyx",
    "_ext/request/activity.pyx",
    "_ext/request/prefetch.pyx",
    "_ext/request/table_stats.pxi",
    "dynafast/client/counters/aio.py",
    "dynafast/client/counters/arguments.py",
    "dynafast/client/counters/blocking.py",
    "dynafast/client/feed/text.py",
    "dynafast/core/cluster/placement.py",
    "dynafast/core/gc/backlog.py",
    "dynafast/core/transfer/blockers.py",
    "dynafast/core/transfer/progress.py",
)


class Verdict(NamedTuple):
    """Why a mutant survives. The *label* is ``harmless/KIND``, ``redundant`` or ``hole``."""

    label: str
    reason: str

    @property
    def excuses(self) -> bool:
        """Whether the mutant cannot break a guarantee."""
        return self.label != "hole"


def source_files(root: Path, patterns: Collection[str] = ()) -> dict[str, SourceFile]:
    """Return the files that match *patterns*, by their paths below *root*. The default is those that can lose data."""
    paths = set()
    for pattern in patterns or CAN_LOSE_DATA:
        matches = [path for path in root.glob(pattern) if path.suffix in (".py", ".pyx", ".pxi")]
        if not matches:
            raise ClickException(f"no source file matches {pattern}: give a path such as 'dynafast/core/gc/*'")
        paths.update(path.resolve().relative_to(root.resolve()).as_posix() for path in matches)
    if not patterns:
        paths.difference_update(CANNOT_LOSE_DATA)
    paths = {path for path in paths if not path.endswith("/__init__.py")}
    return {path: SourceFile(path, (root / path).read_text("utf-8")) for path in sorted(paths)}


def draw(mutants: Iterable[Mutant], seed: int, count: int) -> list[Mutant]:
    """Return a uniform sample. A larger *count* extends it, and an edit of the source replaces only its own mutants."""
    return sorted(mutants, key=lambda mutant: hashlib.sha256(f"{seed} {mutant.id}".encode()).digest())[:count]


def named_mutants(root: Path, files: dict[str, SourceFile], names: Collection[str]) -> list[Mutant]:
    """Return the mutants with these names or ids. Adds their files to *files*, since those need probes too."""
    entries = tomllib.loads(NAMED.read_text("utf-8"))
    drawable = {mutant.id: mutant for file in files.values() for mutant in file.mutants}
    mutants = []
    for name in entries if "all" in names else names:
        if name in drawable:
            mutants.append(drawable[name])
            continue
        if name not in entries:
            raise ClickException(f"{name} is neither the id of a mutant nor one of: all, {', '.join(entries)}")
        entry = entries[name]
        if entry["path"] not in files:
            files.update(source_files(root, [entry["path"]]))
        try:
            mutants.append(files[entry["path"]].named(name, entry["old"], entry["new"]))
        except ValueError as error:
            raise ClickException(f"{error}: update {name} in {NAMED}") from None
    return mutants


def read_verdicts(path: Path) -> dict[str, Verdict]:
    """Return the verdicts of a file by the ids of their mutants."""
    verdicts = {}
    for number, line in enumerate(path.read_text("utf-8").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        match line.split(maxsplit=2):
            case [id, label, reason] if _is_label(label) and id not in verdicts:
                verdicts[id] = Verdict(label, reason)
            case _:
                raise ClickException(
                    f"{path}, line {number}: write an id that has no verdict yet, then harmless/KIND, redundant or"
                    " hole, and then the reason"
                )
    return verdicts


def _is_label(label: str) -> bool:
    verdict, _, kind = label.partition("/")
    return label in ("redundant", "hole") or (verdict == "harmless" and kind != "")
