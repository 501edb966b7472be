"""Controls processes that run under callgrind, and reads what it has counted."""

import re
import subprocess
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

INSTRUCTIONS = "instructions"

# Functions of CPython whose calls are counted. Their names vary by version, and a stripped interpreter has none.
COUNTED = {
    "allocations": re.compile(r"_PyObject_(Malloc|Calloc|Realloc)"),
    "dictionary lookups": re.compile(r"_Py_dict_lookup"),
    "lookups by name": re.compile(r"_PyType_Lookup(Ref|StackRefAndVersion)?"),
}

# Each line of a profile then has the address of one instruction, and how often it ran.
COMMAND = (
    "valgrind",
    "--tool=callgrind",
    "--instr-atstart=no",
    "--dump-instr=yes",
    "--dump-line=no",
    "--compress-pos=no",
    "--compress-strings=no",
)


def control(pids: Sequence[int | None], option: str) -> None:
    """Pass an option of ``callgrind_control`` to each process."""
    for pid in pids:
        subprocess.run(["callgrind_control", option, str(pid)], check=True, capture_output=True)


def dump(pids: Sequence[int | None], profiles: Path) -> Counter[str]:
    """Return the counts of all processes since the last call. They write into the directory *profiles*."""
    earlier = set(profiles.iterdir())
    control(pids, "--dump")
    total: Counter[str] = Counter()
    for path in set(profiles.iterdir()) - earlier:
        total.update(read(path.read_text(errors="replace").splitlines()))
    return total


def read(lines: Iterable[str]) -> Counter[str]:
    """Return the `INSTRUCTIONS` in a profile, and the calls of each group in `COUNTED` whose functions it names.

    A function was called as often as its first instruction ran. Callgrind's own numbers of calls would not do, since
    they include those made while counting is off.
    """
    counts: Counter[str] = Counter()
    runs: dict[tuple[str, str], Counter[int]] = {}  # by group and function: how often each address ran
    present: Counter[int] | None = None
    is_call = False  # whether the line has the cost of a call, not of an instruction
    for line in lines:
        if line.startswith("totals: "):
            counts[INSTRUCTIONS] += int(line.split()[1])
        elif line.startswith("fn="):
            function = line[3:].partition("'")[0]  # a number behind that is the depth of recursion
            group = next((group for group, names in COUNTED.items() if names.fullmatch(function)), None)
            present = None if group is None else runs.setdefault((group, function), Counter())
        elif line.startswith("0x") and present is not None and not is_call:
            address, *cost = line.split()
            present[int(address, 16)] += int(cost[0]) if cost else 0
        is_call = line.startswith("calls=")
    for (group, _), addresses in runs.items():
        counts[group] += addresses[min(addresses)] if addresses else 0
    return counts
