"""``python -m bench failover``: what clients notice when a node dies, is cut off, or restarts, beside other stores.

Eight clients write, each one new key after the other. Meanwhile the machine in charge is killed and started again; then
the one in charge is cut off from the others, though clients still reach it; then all are restarted in turn. Every
system has its defaults, and Redis with Sentinel also runs tuned, as in ``python -m bench shop``. Every client has a
timeout of 1 s per attempt, and a write is retried for 5 s before it counts as failed. At the end, every acknowledged
write must be there. Needs root and iproute2; bench/peers/README.md says how to install the other stores.
"""

import argparse
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from bench.failover.lab import Lab, lab, wait_for
from bench.failover.systems import SYSTEMS, TIMEOUT_S, Store, System
from bench.load import LoadError
from bench.output import save, table

CLIENTS = 8
PAUSE_S = 0.02  # between two attempts
RETRY_S = 5.0  # a write that is not acknowledged after attempts for so long has failed
CALM_S = 3.0  # a phase ends after so long without a failure
PHASE_MAX_S = 60.0
CUT_S = 45.0  # longer than any of the systems waits before it acts
PHASES = ("killed", "cut off", "restarts")
HEAD = (
    "system",
    *(f"{phase}: {what}" for phase in PHASES for what in ("failed", "pause s")),
    "acknowledged",
    "writes lost",
    "lost %",
)


@dataclass(slots=True)
class Worker:
    """One client, and what it noticed in the present phase."""

    number: int
    calls: int = 0
    failed: int = 0
    pause_s: float = 0.0
    success_s: float = field(default_factory=time.monotonic)
    failure_s: float = 0.0
    acknowledged: list[int] = field(default_factory=list)
    checked: int = 0
    lost: int = 0  # acknowledged writes that are gone

    def work(self, connect: Callable[[], Store], over: threading.Event) -> None:
        """Write until *over* is set."""
        store: Store | None = None
        deadline = 0.0
        while not over.wait(PAUSE_S):
            if not deadline:
                self.calls += 1
                deadline = time.monotonic() + RETRY_S
            try:
                store = store or connect()
                store.put(f"{self.number}/{self.calls}", self.calls)
            except Exception:  # noqa: BLE001 - whatever the client of a system raises
                self.failure_s = time.monotonic()
                if self.failure_s < deadline:
                    continue
                self.failed += 1
            else:
                self.acknowledged.append(self.calls)
                self.look()
                self.success_s = time.monotonic()
            deadline = 0.0

    def check(self, connect: Callable[[], Store]) -> None:
        """Look for all writes that were acknowledged."""
        store = wait_for(connect, "the system")
        for number in self.acknowledged:
            [found] = wait_for(lambda number=number: [store.get(f"{self.number}/{number}")], "the system")
            self.lost += found != number
            self.checked += 1

    def look(self) -> None:
        """Take the time since the last success into account."""
        self.pause_s = max(self.pause_s, time.monotonic() - self.success_s)


def measure(index: int, cut_s: float = CUT_S) -> dict[str, object]:
    """Run the system with this index in `SYSTEMS` through all phases."""
    system = SYSTEMS[index]
    with lab(system.machines, index) as machines:
        system.prepare(machines)
        workers, over = [Worker(number) for number in range(CLIENTS)], threading.Event()
        working = _begin(workers, lambda worker: worker.work(lambda: system.store(machines), over))
        _calm(workers, time.monotonic())
        found: dict[str, object] = {"system": system.name}
        for name, phase in zip(PHASES, (_kill, partial(_cut, seconds=cut_s), _restart), strict=True):
            for worker in workers:
                worker.failed, worker.pause_s = 0, 0.0
            phase(system, machines, workers)
            for worker in workers:
                worker.look()
            found[f"{name}: failed"] = sum(worker.failed for worker in workers)
            found[f"{name}: pause s"] = max(worker.pause_s for worker in workers)
        over.set()
        for thread in working:
            thread.join()
        for thread in _begin(workers, lambda worker: worker.check(lambda: system.store(machines))):
            thread.join()
        return found | losses(workers)


def losses(workers: Sequence[Worker]) -> dict[str, object]:
    """Return how many acknowledged writes are gone. Raises `LoadError` if some could not be read back."""
    acknowledged, lost = sum(len(worker.acknowledged) for worker in workers), sum(worker.lost for worker in workers)
    if unchecked := acknowledged - sum(worker.checked for worker in workers):
        raise LoadError(f"{unchecked} of {acknowledged} acknowledged writes could not be read back")
    return {"acknowledged": acknowledged, "writes lost": lost, "lost %": 100 * lost / max(acknowledged, 1)}


def _begin(workers: list[Worker], action: Callable[[Worker], None]) -> list[threading.Thread]:
    threads = [threading.Thread(target=action, args=(worker,), daemon=True) for worker in workers]
    for thread in threads:
        thread.start()
    return threads


def _calm(workers: list[Worker], since_s: float) -> None:
    """Wait until every client has had successes alone for `CALM_S`."""
    deadline = time.monotonic() + PHASE_MAX_S
    while time.monotonic() < deadline:
        time.sleep(0.1)
        now = time.monotonic()
        quiet = now - max(since_s, *(worker.failure_s for worker in workers)) >= CALM_S
        if quiet and all(now - worker.success_s < 1 for worker in workers):
            return


def _kill(system: System, machines: Lab, workers: list[Worker]) -> None:
    victim = system.leader(machines)
    victim.kill()
    _calm(workers, time.monotonic())
    system.start(victim)
    _calm(workers, time.monotonic())


def _cut(system: System, machines: Lab, workers: list[Worker], *, seconds: float) -> None:
    victim = system.leader(machines)
    machines.cut(victim)
    time.sleep(seconds)
    machines.cut(victim, whole=True)
    _calm(workers, time.monotonic())


def _restart(system: System, machines: Lab, workers: list[Worker]) -> None:
    for machine in machines.machines:
        system.stop(machine)
        system.start(machine)
        _calm(workers, time.monotonic())


def run(arguments: list[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench failover", description=__doc__)
    parser.add_argument("--only", action="append", metavar="NAME", help="a system whose name begins with NAME")
    parser.add_argument("--cut", type=float, default=CUT_S, metavar="SECONDS", help=f"default {CUT_S:g}")
    parser.add_argument("--jobs", type=int, default=1, help="systems that run at the same time; default 1")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    chosen = [index for index, one in enumerate(SYSTEMS) if one.name.startswith(tuple(options.only or [""]))]
    if not chosen:
        parser.error(f"--only names no system: choose from {'; '.join(one.name for one in SYSTEMS)}")
    rows = []
    with ProcessPoolExecutor(options.jobs) as pool:
        for index, job in [(index, pool.submit(measure, index, options.cut)) for index in chosen]:
            try:
                rows.append(job.result())
            except LoadError as error:
                print(f"error: {SYSTEMS[index].name}: {error}", file=sys.stderr)
    print(tables(rows))
    save(options.json, "failover", arguments, rows=rows, timeout_s=TIMEOUT_S, retry_s=RETRY_S, cut_s=options.cut)
    return 0 if len(rows) == len(chosen) else 1


def tables(rows: Sequence[Mapping[str, Any]]) -> str:
    """Return the results as a table."""
    return table(HEAD, [[row.get(name) for name in HEAD] for row in rows])
