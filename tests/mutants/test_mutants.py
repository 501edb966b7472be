"""The tool of `make mutants`. Most tests study a small package, whose simulator checks one function."""

import itertools
import shutil
from contextlib import closing

import pytest
from click import ClickException

from tests.corpus.table import Run
from tests.mutants import catalog, report, study
from tests.mutants.catalog import Verdict
from tests.mutants.mutations import SourceFile
from tests.mutants.runs import Candidate, most_promising_first
from tests.mutants.study import Journal, Judgement, Status, Study, take_snapshot
from tests.mutants.trees import Outcome, Worker, fingerprint
from tests.sources import ROOT

PYTHON = '''
LIMIT = min(1, 2) if True else 0


def is_ready(a, b, c) -> bool:
    return a and not (b or c)


def work(a, b, c, log):
    """Calls if (a or b)."""
    if (size := len(log)) or a and b:
        log.append(max(size, 1))
    elif c:
        log.trace(f"{min(a, b) if a else c}")
    match [one for one in (a, b) if one]:
        case [_] if c:
            return "one"
    return a or "default"
'''
CYTHON = """
cdef class Vote:
    cdef int accepted(self, Table *table) except? -1:
        cdef int first = min(self.a, <int>table.b)
        reached("vote-early")
        (<Peer?>self.peer).check(&first)
        return table.commits.await_sync(self)

    def reply(self):
        self.component(Runner).after_sync(lambda: self.send(1, 2))
"""
RULE = """
def acknowledges(copies, trace):
    if copies < 0:
        raise ValueError(copies)
    trace.append(copies)
    abs(copies)
    return copies >= 2
"""
# A run with seed 3 fails by itself.
SIMULATOR = """
import json
from dynafast.rule import acknowledges

def main(arguments):
    seed = int(arguments[arguments.index("--seed") + 1])
    trace = []
    failed = acknowledges(seed, trace) != (seed == 2)
    print(json.dumps({"invariant": "quorum-met" if failed else None, "detail": "wrong", "digest": str(trace)}))
    return int(failed)
"""


def changes(path, source):
    return [(one.operator, one.original, one.edit.text) for one in SourceFile(path, source).mutants]


def test_conditions_are_dropped_whole_and_by_operand():
    dropped = [text for operator, _, text in changes("a.py", PYTHON) if operator == "drop-condition"]
    assert dropped[:8] == [
        "((a) or True)",
        "((b) and False)",
        "((c) and False)",
        "(((size := len(log)) or a and b) and False)",
        "(((size := len(log)) or a and b) or True)",
        "(((size := len(log))) and False)",
        "((a) or True)",
        "((b) or True)",
    ]


def test_code_that_runs_at_import_or_only_observes_has_no_mutants():
    lines = {PYTHON.splitlines()[one.line - 1] for one in SourceFile("a.py", PYTHON).mutants}
    assert [line for line in lines if "LIMIT" in line or "trace" in line or "Calls" in line] == []


def test_cython_has_mutants_too():
    wait = "self.component(Runner).after_sync(lambda: self.send(1, 2))"
    assert changes("a.pyx", CYTHON) == [
        ("min-max", "min", "max"),
        ("drop-call", "(<Peer?>self.peer).check(&first)", "pass"),
        ("skip-sync", "table.commits.await_sync(self)", "self.covered()"),
        ("drop-call", wait, "pass"),
        ("skip-sync", wait, "(lambda: self.send(1, 2))()"),
    ]


class Log(list):
    def trace(self, text):
        self.append(text)


def load(source):
    names = {}
    exec(source, names)
    return names


def behaviour(names, values):
    log = Log()
    return bool(names["is_ready"](*values)), names["work"](*values, log), log


@pytest.mark.parametrize("values", list(itertools.product([0, 2], repeat=3)))
def test_probes_change_nothing_and_miss_no_effect_of_a_mutant(values):
    file = SourceFile("a.py", PYTHON)
    expected = behaviour(load(PYTHON), values)
    probed = load(file.with_probes())
    assert behaviour(probed, values) == expected
    hits = probed[f"{file.counter_name}_read"]()
    unreached = [one for one in file.mutants if not hits[one.probe]]
    assert unreached
    assert [one for one in unreached if behaviour(load(one.apply(PYTHON)), values) != expected] == []


def test_a_sample_is_repeatable_and_outlasts_edits_elsewhere():
    def sample(source, seed, count):
        return [one.id for one in catalog.draw(SourceFile("a.py", source).mutants, seed, count)]

    assert sample(PYTHON, 1, 5) == sample("import os\n" + PYTHON, 1, 8)[:5]
    assert sample(PYTHON, 1, 5) != sample(PYTHON, 2, 5)


def test_the_catalog_fits_the_source():
    assert all(any(ROOT.glob(pattern)) for pattern in catalog.CAN_LOSE_DATA + catalog.CANNOT_LOSE_DATA)
    files = {}
    for mutant in catalog.named_mutants(ROOT, files, ["all"]):
        if mutant.path.endswith(".py"):
            compile(mutant.apply(files[mutant.path].source), mutant.path, "exec")
    catalog.read_verdicts(catalog.VERDICTS)


@pytest.mark.parametrize("line", ["ab12 harmless no kind", "ab12 hole", "ab12 fine really", "ab12 hole a\nab12 hole b"])
def test_a_bad_verdict_is_refused(tmp_path, line):
    (tmp_path / "verdicts").write_text(f"# A comment.\n{line}\n")
    with pytest.raises(ClickException, match=r"line [23]: write an id"):
        catalog.read_verdicts(tmp_path / "verdicts")


def test_cheap_runs_with_many_hits_come_first_but_rows_take_turns():
    candidates = [
        Candidate(Run("slow", 1), hits=100, cpu_s=3.0),
        Candidate(Run("few hits", 2), hits=1, cpu_s=1.0),
        Candidate(Run("second best", 2), hits=100, cpu_s=1.1),
        Candidate(Run("best", 2), hits=100, cpu_s=1.0),
        Candidate(Run("other row", 3), hits=100, cpu_s=1.5),
    ]
    order = [run.arguments for run in most_promising_first(candidates)]
    assert order == ["best", "other row", "second best", "slow", "few hits"]


def test_a_journal_survives_a_line_that_was_cut_short(tmp_path):
    path = tmp_path / "journal"
    for arguments in ("kept", "cut"):
        Journal(path).add("subject", arguments, Outcome(1.0))
    path.write_text(path.read_text()[:-5])
    Journal(path).add("subject", "later", Outcome(2.0))
    assert Journal(path).of("subject") == {"kept": Outcome(1.0), "later": Outcome(2.0)}


def test_the_rate_leaves_out_only_invalid_and_excused_mutants():
    statuses = [Status.FOUND, Status.INVALID, Status.UNREACHED, Status.CHANGED, Status.CHANGED, Status.UNCHANGED]
    mutants = SourceFile("a.py", PYTHON).mutants
    failure = Outcome(1.0, "linearizable", "why")
    judgements = [
        Judgement(mutant, status, reaching=1, tried=1, failure=failure)
        for mutant, status in zip(mutants, statuses, strict=False)
    ]
    labels = {0: "redundant", 3: "hole", 4: "redundant", 5: "harmless/speed"}
    verdicts = {mutants[index].id: Verdict(label, "because") for index, label in labels.items()}
    lines = list(report.lines(judgements, verdicts))
    assert "    WRONG verdict: redundant: because" in lines
    assert lines[-2:] == [
        "not found, by verdict: no verdict 1, hole 1, redundant 1, harmless/speed 1",
        "rate: found 1 of 3 mutants that can break a guarantee (33%)",
    ]


@pytest.fixture
def checkout(tmp_path):
    root = tmp_path / "checkout"
    sources = {
        "rule.py": RULE,
        "cli/main.py": SIMULATOR,
        "cli/sim.py": "",
        "sim/coverage.py": "rules = set",
        "sim/explore/report.py": "shrunk = None",
    }
    for name, source in sources.items():
        path = root / "dynafast" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
        (path.parent / "__init__.py").touch()
    (root / "_ext").mkdir()
    (root / "tests/bugs/catalog").mkdir(parents=True)
    (root / "dynafast/_ext").symlink_to("../_ext")
    shutil.copy(ROOT / "setup.py", root)
    return root


def small_study(checkout, path="dynafast/rule.py"):
    files = catalog.source_files(checkout, [path])
    runs = [Run(f"--seed {seed}", seed) for seed in (1, 2, 3)]
    one = Study(take_snapshot(checkout, checkout / "build"), files, runs, jobs=2)
    one.survey()
    return one, files[path]


def judged(one, mutants, runs_max=None):
    one.judge(mutants, runs_max, lambda _: None)
    return [one.judgement(mutant) for mutant in mutants]


def test_a_study_tells_the_outcomes_apart_and_leaves_the_checkout_alone(checkout, monkeypatch):
    monkeypatch.setattr(study, "HANG_MARGIN_S", 0.5)
    before = fingerprint(checkout)
    one, file = small_study(checkout)
    edits = [
        ("copies >= 2", "copies >= 1", Status.FOUND, "quorum-met"),
        ("abs(copies)", "while True: pass", Status.FOUND, "hang"),
        ("abs(copies)", "import os; os.abort()", Status.FOUND, "crash"),
        ("abs(copies)", "abs(", Status.INVALID, None),
        ("abs(copies)", "pass", Status.UNCHANGED, None),
        ("trace.append(copies)", "pass", Status.CHANGED, None),
        ("raise ValueError(copies)", "pass", Status.UNREACHED, None),
    ]
    judgements = judged(one, [file.named("name", old, new) for old, new, _, _ in edits])
    assert [(j.status, j.failure and j.failure.invariant) for j in judgements] == [edit[2:] for edit in edits]
    assert judgements[0].failed_run == "--seed 1"
    assert fingerprint(checkout) == before


def test_a_study_continues_where_it_stopped(checkout, monkeypatch):
    one, file = small_study(checkout)
    mutants = [file.named("name", "abs(copies)", "pass")]
    assert judged(one, mutants, runs_max=1)[0].tried == 1
    started = []
    run = Worker.run
    monkeypatch.setattr(Worker, "run", lambda *given: started.append(given) or run(*given))
    assert judged(small_study(checkout)[0], mutants)[0].tried == 2
    assert len(started) == 1


def test_a_run_that_somebody_ends_finds_nothing(checkout):
    (checkout / "dynafast/cli/main.py").write_text("import os\ndef main(_): os.kill(os.getpid(), 15)")
    with closing(Worker(checkout)) as worker, pytest.raises(ClickException, match="a run was ended by SIGTERM"):
        worker.run("--seed 1", 10)


def test_an_included_cython_file_is_probed_and_mutated(checkout):
    for name in ("_python.py", "_ext/__init__.py"):
        shutil.copy(ROOT / "dynafast" / name, checkout / "dynafast" / name)
    shutil.copy(next((ROOT / "_ext").glob("shared.*.so")), checkout / "_ext")
    (checkout / "_ext/rule.pyx").write_text('include "part.pxi"\n')
    (checkout / "_ext/part.pxi").write_text(RULE.replace("def acknowledges(", "cpdef acknowledges(int "))
    # The control run has the uncompiled rule, since nothing has built this checkout.
    (checkout / "_ext/rule.py").write_text(RULE)
    (checkout / "dynafast/rule.py").write_text("from dynafast._ext.rule import acknowledges")
    one, file = small_study(checkout, "_ext/part.pxi")
    edits = [("copies >= 2", "copies >= 1"), ("copies >= 2", "copies >="), ("raise ValueError(copies)", "pass")]
    judgements = judged(one, [file.named("name", old, new) for old, new in edits])
    assert [judgement.status for judgement in judgements] == [Status.FOUND, Status.INVALID, Status.UNREACHED]


def test_the_real_simulator_gives_each_run_a_digest_of_its_own():
    runs = [
        f"{kind} --seed {seed}" for kind in ("--ops 20 --faults none", "--explore --count 9") for seed in (1, 1, 50)
    ]
    with closing(Worker(ROOT)) as worker:
        outcomes = [worker.run(arguments, 60) for arguments in runs]
    assert [outcome.invariant for outcome in outcomes] == [None] * 6
    digests = [outcome.digest for outcome in outcomes]
    assert [digests.index(digest) for digest in digests] == [0, 0, 2, 3, 3, 5]
