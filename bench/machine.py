"""Describes the machine that a benchmark runs on, and measures the processor time and memory of other processes."""

import os
import platform
import subprocess
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path

from dynafast.load.errors import LoadError
from dynafast.storage import pacing

PACKAGES = ("dynafast", "trio", "rocksdict")
IDLE_CORES = 0.15
IDLE_S = 0.2
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def describe() -> dict[str, object]:
    """Return a description of the machine, its load, and the versions of the programs."""
    return {
        "commit": _commit(),
        "cpu": _field("/proc/cpuinfo", "model name") or platform.processor() or platform.machine(),
        "cores": os.cpu_count(),
        "memory_gb": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30),
        "system": f"{platform.system()} {platform.release()}",
        "python": platform.python_version(),
        "packages": {name: metadata.version(name) for name in PACKAGES},
        "load_average": round(os.getloadavg()[0], 2),  # of the minute before: other work makes results worse
        "date": time.strftime("%Y-%m-%d", time.gmtime()),
    }


def _commit() -> str:
    """Return the commit of this checkout, marked if the code that is measured has uncommitted changes."""

    def git(*words: str) -> str:
        return subprocess.check_output(
            ["git", *words], cwd=Path(__file__).parents[1], stderr=subprocess.DEVNULL, text=True
        ).strip()

    try:
        changed = git("status", "--porcelain", "--", "dynafast", "_ext", "bench", ":!bench/results")
        return git("rev-parse", "--short", "HEAD") + ("-dirty" if changed else "")
    except OSError, subprocess.CalledProcessError:  # a source distribution, or no git
        return "unknown"


def hardware(machine: dict[str, object]) -> str:
    """Return the processor and the memory in the result of `describe`."""
    return f"{machine['cpu']}, {machine['cores']} cores, {machine['memory_gb']} GB"


def sentence(machine: dict[str, object]) -> str:
    """Return the result of `describe` as a sentence."""
    return (
        f"Commit {machine['commit']} on {hardware(machine)}; {machine['system']}, Python {machine['python']}; "
        f"{machine['date']}, load average {machine['load_average']}"
    )


def cpu_s(pids: Iterable[int]) -> float:
    """Return the user and system time that processes have used so far, in seconds. One that has ended counts as 0."""
    total = 0.0
    for pid in pids:
        # This is the id of a process's CPU clock on Linux. /proc would count in steps of 10 ms.
        with suppress(OSError):
            total += time.clock_gettime(~pid << 3 | 2)
    return total


def stolen_s() -> float:
    """Return the processor time that the hypervisor has withheld from this machine so far, in seconds."""
    try:
        return int(Path("/proc/stat").read_text().split(maxsplit=9)[8]) / _TICKS_PER_S
    except OSError:
        return 0.0


def children(pid: int) -> list[int]:
    """Return the ids of the running processes that the process *pid* has started."""
    found = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            parent = path.read_text().rpartition(")")[2].split()[1]
        except OSError:
            continue
        if int(parent) == pid:
            found.append(int(path.parent.name))
    return found


def resident_mb(pid: int) -> float:
    """Return the resident memory of a process in MB (10^6 bytes)."""
    return int((_field(f"/proc/{pid}/status", "VmRSS") or "0 kB").split()[0]) * 1024 / 1e6


def peak_mb(pid: int) -> float:
    """Return the largest resident memory that a process has had, in MB."""
    return int((_field(f"/proc/{pid}/status", "VmHWM") or "0 kB").split()[0]) * 1024 / 1e6


def io_bytes(pid: int, name: str) -> int:
    """Return the bytes that a process has read ("rchar") or written ("wchar"), sockets' recv and send aside."""
    return int(_field(f"/proc/{pid}/io", name) or 0)


def settle(pids: Sequence[int], most_s: float) -> None:
    """Return when the processes are idle, or after *most_s* seconds."""
    time.sleep(pacing.IDLE_S)  # until then, a node with a paced compaction looks idle
    for _ in range(round(most_s / IDLE_S)):
        used = cpu_s(pids)
        time.sleep(IDLE_S)
        if cpu_s(pids) - used < IDLE_CORES * IDLE_S * len(pids):
            return


def pin(pid: int) -> None:
    """Confine all threads of a process to one core."""
    core = max(os.sched_getaffinity(0))
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(thread.name), {core})


def compile_c(source: Path, output: Path, *options: str) -> None:
    """Compile one file of C for this machine. Raises LoadError."""
    try:
        subprocess.run(["cc", "-std=gnu23", "-O2", *options, source, "-o", output], check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise LoadError(f"{source.name} needs a C compiler named cc: {error}") from error


def _field(path: str, name: str) -> str | None:
    """Return the value of the line "NAME: VALUE" in a file of /proc; None if there is none."""
    try:
        lines = Path(path).read_text().splitlines()
    except OSError:
        return None
    return next((line.partition(":")[2].strip() for line in lines if line.startswith(name)), None)
