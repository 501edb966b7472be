"""Prints what a study has shown of each mutant, and the share that the runs have found."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from tests.mutants.catalog import Verdict
from tests.mutants.mutations import Mutant
from tests.mutants.study import Judgement, Status
from tests.mutants.trees import Outcome

WIDTH = 110
SURVIVED = (Status.CHANGED, Status.UNCHANGED)


def describe(mutant: Mutant) -> Iterator[str]:
    """Yield the lines that show a mutant."""
    yield f"{mutant.id} {mutant.path}:{mutant.line} {mutant.operator}"
    yield f"    - {_one_line(mutant.original)}"
    yield f"    + {_one_line(mutant.edit.text)}"


def progress(judgement: Judgement) -> str:
    """Return the line that is printed when a mutant has had its runs."""
    mutant = judgement.mutant
    return f"{mutant.id} {mutant.path}:{mutant.line}: {judgement.status.value} ({_effort(judgement)})"


def survey_lines(surveyed: Mapping[str, Outcome], run_count: int) -> Iterator[str]:
    """Yield what the runs do without a mutant."""
    cpu_s = sum(outcome.cpu_s for outcome in surveyed.values())
    yield f"survey: {len(surveyed)} of {run_count} runs, {cpu_s:.0f} s of CPU time"
    for arguments, outcome in surveyed.items():
        if outcome.invariant is not None:
            yield f"left out, since it fails without a mutant: dynafast sim {arguments}: {outcome.invariant}"


def lines(judgements: Sequence[Judgement], verdicts: Mapping[str, Verdict]) -> Iterator[str]:
    """Yield the mutants by their status, and then the counts."""
    for status in Status:
        if group := [one for one in judgements if one.status is status]:
            yield f"\n{status.value}: {len(group)}"
            for one in group:
                yield from describe(one.mutant)
                yield from _details(one, verdicts.get(one.mutant.id))
    yield ""
    yield from _totals(judgements, verdicts)


def _details(judgement: Judgement, verdict: Verdict | None) -> Iterator[str]:
    failure = judgement.failure
    if judgement.status is Status.FOUND:
        yield f"    by dynafast sim {judgement.failed_run} ({_effort(judgement)})"
        yield f"    {failure.invariant}: {_one_line(failure.detail)}"
    elif judgement.status is Status.INVALID:
        yield from (f"    {line}" for line in failure.detail.splitlines() if line.strip())
    elif judgement.status in SURVIVED:
        yield f"    {_effort(judgement)}, {judgement.changed} with another digest"
    if verdict is not None:
        is_refuted = verdict.excuses and judgement.status is Status.FOUND
        yield f"    {'WRONG verdict' if is_refuted else 'verdict'}: {verdict.label}: {verdict.reason}"


def _totals(judgements: Sequence[Judgement], verdicts: Mapping[str, Verdict]) -> Iterator[str]:
    valid = [one for one in judgements if one.status is not Status.INVALID]
    found = [one for one in valid if one.status is Status.FOUND]
    others = [one for one in valid if one.status is not Status.FOUND]
    labels = Counter(verdicts[one.mutant.id].label if one.mutant.id in verdicts else "no verdict" for one in others)
    missed = [one for one in others if one.mutant.id not in verdicts or not verdicts[one.mutant.id].excuses]
    yield f"mutants: {len(judgements)}; {_counts(Counter(one.status.value for one in judgements))}"
    yield f"found, by invariant: {_counts(Counter(one.failure.invariant for one in found))}"
    yield f"found, by operator: {_counts(Counter(one.mutant.operator for one in found))}"
    yield f"not found, by verdict: {_counts(labels)}"
    if unfinished := sum(one.status is Status.UNTRIED or one.tried < one.reaching for one in missed):
        yield f"The rate is a lower bound: {unfinished} of the missed mutants have not had all their runs."
    total = len(found) + len(missed)
    share = f" ({len(found) / total:.0%})" if total else ""
    yield f"rate: found {len(found)} of {total} mutants that can break a guarantee{share}"


def _effort(judgement: Judgement) -> str:
    return f"{judgement.tried} of {judgement.reaching} runs that reach it, {judgement.cpu_s:.0f} s"


def _counts(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.most_common()) or "none"


def _one_line(text: str) -> str:
    line = " ".join(text.split())
    # The middle is left out, because a dropped condition differs at its end.
    return line if len(line) <= WIDTH else f"{line[: WIDTH // 2]} ... {line[-WIDTH // 2 :]}"
