"""A part of the workload ``backup``: the shipped library exports the cluster, and imports the file beside a user."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from io import BytesIO
from math import inf
from pathlib import Path
from random import Random
from shutil import rmtree
from tempfile import mkdtemp

from dynafast.client.calls import Call
from dynafast.client.calls.apply import states_in
from dynafast.client.counters.layout import window_id
from dynafast.copies.archive import ArchiveReader
from dynafast.copies.exporting import Exported, export
from dynafast.copies.formats import lines
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.importing import Import
from dynafast.copies.jobs import Job
from dynafast.copies.pipeline import Meter
from dynafast.copies.scope import Scope
from dynafast.copies.states import State, table_of, table_row
from dynafast.errors import DynafastError, ExportFileError
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.checks.copies import Period, state_of
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.run import Simulation
from dynafast.sim.workloads.programs import Begin, JobProcess, Program, Script, Sleep, call_once

TIMEOUT_S = 4
KILLED = 0.6  # share of the exports under faults
LINES = 0.4  # share of the imports that read JSON Lines
USED_COUNT = 6  # keys that a user writes before an import. As many are written during it, and likewise deleted
NEW_PREFIX = b"imported-"
LIVE = b"of a user"


class ExportFile:
    """One file, which as many runs of ``dynafast export`` write as it takes.

    Attributes:
        data: its bytes.
        is_over: whether it is finished, or cannot be continued.
        period: when its runs were made; None unless it is finished and counts as complete.
    """

    def __init__(self, source: Simulation, *, as_lines: bool = False) -> None:
        self._source = source
        self._as_lines = as_lines
        self._begun = Period(source, sloppy=True)
        self._meter = Meter()
        self.data = b""
        self.is_over = False
        self.period: Period | None = None

    def start(self, rate: float | None = None) -> JobProcess:
        """Begin a run, which continues what earlier ones have written."""

        def ended() -> None:
            if isinstance(process.error, ExportFileError) and "has left out keys" not in str(process.error):
                raise ViolationError("exports-work", f"an export cannot be continued: {process.error}")
            self.is_over = process.error is None or isinstance(process.error, ExportFileError)
            if process.error is None and not process.result.gaps:
                self.period = self._begun.end()

        self._meter = Meter(rate=rate)
        process = JobProcess(self._run(), self._source, self._source, ended)
        return process

    def interrupt(self) -> None:
        """Begin a slow run, and kill it once it has written some keys."""
        process = self.start(rate=20)
        self._source.wait(lambda: None if self._meter.keys else "the export has no key", invariant="exports-work")
        process.kill()

    def _run(self) -> Job[Exported]:
        # A run that fails leaves this generator to the garbage collector, of which a TemporaryDirectory would warn.
        path = Path(mkdtemp(), "export")
        try:
            if self.data:
                path.write_bytes(self.data)
            return (yield from export(path, b"", self._meter, lines=self._as_lines))
        finally:
            self.data = path.read_bytes() if path.exists() else b""
            rmtree(path.parent)

    def finish(self) -> None:
        """Run the export to its end, which must succeed."""
        process = self.start().wait("exports-work")
        if self.period is None:
            cause = process.error or process.result.gaps
            raise ViolationError("exports-work", f"an export has failed without a fault: {cause}")

    def opened(self) -> SourceFile:
        """Return the file as an import opens it."""
        return SourceFile(BytesIO(self.data), Path("export"))

    def states(self) -> list[State]:
        """Return what the file has."""
        if self._as_lines:
            return [row.state() for row in lines.read_rows(self.opened(), None, Doubts([], nothing))]
        return [state for page in ArchiveReader(BytesIO(self.data)).pages() for state in states_in(page)]

    def check(self, target: Simulation) -> None:
        """Check a complete file as a backup is checked, by giving the clients' keys its states in *target*."""
        source = self._source
        keys = [one.key for one in source.histories] + [ATOMIC_PREFIX + one.key for one in source.atomics]
        saved = {state.stored_key: state for state in self.states()}
        target.clocks.inherit(source.clocks)
        call_once(target, partial(Call.apply_states, states=[saved.get(key, State(key, ())) for key in keys]))
        target.converge()
        assert self.period is not None
        self.period.check(target, "exported-state")


class Exporter:
    """Makes one export after the other while the clients of *source* work. Most runs are killed, and then continued."""

    def __init__(self, source: Simulation) -> None:
        self._source = source
        self._rng = source.world.random("exports")
        self._files: list[ExportFile] = []
        self._process: JobProcess | None = None

    def schedule(self) -> None:
        """Begin a run unless one is in progress, and look again later."""
        world, rng = self._source.world, self._rng
        if not self._source.may_continue():
            return
        world.after(rng.randrange(2 * SECOND), self.schedule)
        if self._process is not None and not self._process.is_over:
            return
        if not self._files or self._files[-1].is_over:
            self._files.append(ExportFile(self._source))
        self._process = self._files[-1].start(rng.choice([None, 100]))
        if rng.random() < KILLED:
            world.after(rng.randrange(200 * MS), self._process.kill)

    def finish(self) -> None:
        """After the faults, continue the last export to its end."""
        if self._process is not None:
            self._process.wait("exports-work")
        if self._files and not self._files[-1].is_over:
            self._files[-1].start().wait("exports-work")

    def check(self, target: Simulation) -> None:
        """Check up to two complete files, and then import a new one into *target*."""
        complete = [file for file in self._files if file.period is not None]
        for file in self._rng.sample(complete, min(2, len(complete))):
            file.check(target)
        self._source.outcomes["export ok"] = len(complete)
        file = ExportFile(self._source, as_lines=self._rng.random() < LINES)
        file.finish()
        import_beside_a_writer(file, target, self._rng)


def _start_import(file: ExportFile, target: Simulation, scope: Scope) -> JobProcess:
    doubts = Doubts([Doubt.EXISTING, Doubt.EMPTY], nothing)
    task = Import(file.opened(), False, TIMEOUT_S, None, nothing, doubts, scope)
    return JobProcess(task.load_export() if task.source.is_export else task.load_text(None, None, None), target, target)


def _writing(key: bytes) -> Begin:
    """Return the call that gives a stored key the value of a user."""
    if key.startswith(ATOMIC_PREFIX):
        name = key.removeprefix(ATOMIC_PREFIX)
        return partial(Call.change, key=name, action="set", argument=LIVE, options={}, timeout=None)
    return partial(Call.put, key=key, value=LIVE)


def _deleting(key: bytes) -> list[Begin]:
    """Return the calls that leave a stored key with a tombstone. A missing atomic key gets none from a delete."""
    if key.startswith(ATOMIC_PREFIX):
        name = key.removeprefix(ATOMIC_PREFIX)
        return [_writing(key), partial(Call.change, key=name, action="delete", argument=None, options={}, timeout=None)]
    # An import reads no hints.
    return [partial(Call.delete, key=key, sloppy=False)]


def _call_later(user: Program, calls: list[Begin], delay_ns: int, acknowledge: Callable[[], None]) -> Script[None]:
    yield Sleep(delay_ns)
    with suppress(DynafastError):
        for begin in calls:
            yield from user.calling(begin)
        acknowledge()


def _gc_epoch(site: Simulation) -> float:
    """Return the highest GC epoch. All members enter a new one before a tombstone is collected."""
    return max((host.node.cluster.replica.epoch for host in site.running), default=inf)


def import_beside_a_writer(file: ExportFile, target: Simulation, rng: Random) -> None:
    """Import under new names while faults strike, and again. A user's writes and deletes stay, and the rest arrives."""
    states = file.states()
    rows = (table_row(state.stored_key, state.versions[-1].value) for state in states if state.versions)
    tables = {table_of(row[0]) for row in rows if row is not None}
    scope = Scope(excluded=tuple(sorted(name.encode() for name in tables if name)), renaming=(b"", NEW_PREFIX))
    saved = {scope.new_key(state.stored_key): state for state in states if _is_lasting(state, scope)}
    usable = [key for key, state in saved.items() if not state.collection and window_id(key) is None]
    used = rng.sample(usable, min(2 * len(usable) // 3, 4 * USED_COUNT))
    earlier, concurrent, deleted_earlier, deleted_concurrently = (used[start::4] for start in range(4))

    # A put may need all replicas.
    target.wait(target.spared_disk)
    for key in earlier:
        call_once(target, _writing(key))
    target.converge()

    epoch = _gc_epoch(target)
    for key in deleted_earlier:
        for begin in _deleting(key):
            call_once(target, begin)
    deleted = deleted_earlier[:]

    def check_deletes() -> None:
        """Check that no deleted key has come back, unless its tombstone may have been collected."""
        for key in deleted if _gc_epoch(target) == epoch else ():
            if found := {value for value, _ in state_of(target, key, target.time)[0]} - {LIVE}:
                raise ViolationError("import-keeps-deletes", f"a user has deleted {key!r}, which has {found} now")

    target.begin_faults()
    user = Program(target, f"writer.{target.world.events}")
    acknowledged: list[bytes] = []
    actions = [([_writing(key)], partial(acknowledged.append, key)) for key in concurrent]
    actions += [(_deleting(key), partial(deleted.append, key)) for key in deleted_concurrently]
    writes = [user.spawn(_call_later(user, calls, rng.randrange(30 * MS), done)) for calls, done in actions]
    process = _start_import(file, target, scope)
    target.world.after(rng.choice([rng.randrange(100 * MS), 5 * SECOND]), process.kill)
    process.wait("imports-work")
    target.end_faults()
    target.wait(lambda: None if all(write.done for write in writes) else "a user writes")
    user.stop()
    target.converge()
    check_deletes()
    target.wait(target.spared_disk)
    process = _start_import(file, target, scope).wait("imports-work")
    if error := process.error or process.result.failure:
        raise ViolationError("imports-work", f"an import has failed without a fault: {error}")
    target.converge()
    check_deletes()

    for key, state in saved.items():
        found = {value for value, _ in state_of(target, key, target.time)[0]}
        if (key in earlier and found != {LIVE}) or (key in acknowledged and LIVE not in found):
            raise ViolationError("import-keeps-writes", f"a user has written {key!r}, which has {found} now")
        if key not in used and found != {version.value for version in state.versions}:
            raise ViolationError("imports-work", f"{key!r} has {found}, and the file has {state.versions}")
    if process.result.counts["kept"] < len(earlier):
        raise ViolationError("imports-work", f"{len(earlier)} keys differ, but the import says {process.result.counts}")


def _is_lasting(state: State, scope: Scope) -> bool:
    """Whether an import writes a state as it is, and none of its values expires."""
    if not state.versions or any(version.end for version in state.versions):
        return False
    return scope.has_key(state.stored_key) and table_row(state.stored_key, state.versions[-1].value) is None
