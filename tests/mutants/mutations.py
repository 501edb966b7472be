"""Finds the mutants of a file, and writes a version of it with probes that count how often each would take effect.

A dropped condition is still evaluated, as in ``if ((queue.seal()) and False):``. So the mutant keeps the condition's
side effects and the names that it binds, and differs from the original only when the condition is true. Its probe
counts exactly those cases, which spares the many runs that pass a guard without needing it.
"""

import hashlib
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from tests.mutants import syntax
from tests.mutants.syntax import Statement, Tokens, texts

OPERATORS = ("invert", "drop-condition", "min-max", "drop-call", "skip-sync")
SWAPPED = {"min": "max", "max": "min"}
# These take the function to call after a sync. The compiled ``await_sync`` takes an operation instead.
SYNC_WAITS = {"after_sync", "when_synced"}
# Statements with these calls, and these functions, only observe or serve the simulator.
OBSERVING_CALLS = {"reached", "trace"}
OBSERVING_FUNCTIONS = {"metrics", "__repr__", "__str__"}
# No statement may stand before these.
CONTINUATIONS = {"elif", "else", "except", "finally", "case"}

PYTHON_COUNTERS = """
{name}_counts = [0] * {count}


def {name}(probe):
    {name}_counts[probe] += 1
    return True


def {name}_read():
    return {name}_counts


"""
CYTHON_COUNTERS = """

cdef unsigned long long {name}_counts[{count}]


cdef inline bint {name}(int probe) noexcept nogil:
    {name}_counts[probe] += 1
    return True


def {name}_read():
    return {name}_counts
"""


class Edit(NamedTuple):
    """Replaces the characters from *start* to *end* by *text*."""

    start: int
    end: int
    text: str


@dataclass(frozen=True, slots=True)
class Mutant:
    """One change of a file. It can take effect only in runs that hit its *probe*.

    The *id* of a drawn mutant depends on its function and its statement, so changes elsewhere in the file keep it.
    """

    id: str
    path: str
    line: int
    operator: str
    edit: Edit
    original: str
    probe: int

    def apply(self, source: str) -> str:
        """Return the file's *source* with this change."""
        return source[: self.edit.start] + self.edit.text + source[self.edit.end :]


class SourceFile:
    """The mutants and the probes of one file."""

    def __init__(self, path: str, source: str) -> None:
        self.path = path
        self.source = source
        self.mutants: list[Mutant] = []
        self._probe_count = 0
        self._insertions: list[tuple[tuple[int, ...], str]] = []
        self._probed_statements: list[tuple[Statement, int]] = []
        self._occurrences: Counter[str] = Counter()
        self._add_block_probes()
        for statement, probe in self._probed_statements:
            if not _only_observes(statement):
                self._mutate_conditions(statement, probe)
                self._mutate_calls(statement, probe)

    @property
    def counter_name(self) -> str:
        """The function that counts hits. Included files share their module's names, so each needs its own."""
        return "mutant_" + hashlib.sha256(self.path.encode()).hexdigest()[:8]

    def with_probes(self) -> str:
        """Return the source with its probes. The function `counter_name` + ``_read`` returns their counts."""
        parts = []
        position = 0
        for (offset, *_), text in sorted(self._insertions):
            parts += [self.source[position:offset], text]
            position = offset
        body = "".join([*parts, self.source[position:]])
        template = PYTHON_COUNTERS if self.path.endswith(".py") else CYTHON_COUNTERS
        counters = template.format(name=self.counter_name, count=self._probe_count + 1)
        # A Python module may call its functions while it is imported. Cython declares all of its own first.
        return counters + body if self.path.endswith(".py") else body + counters

    def named(self, name: str, old: str, new: str) -> Mutant:
        """Return the mutant that replaces *old*, which must occur once, and inside a function. Raises ValueError."""
        if self.source.count(old) != 1:
            raise ValueError(f"{self.path} has {old!r} {self.source.count(old)} times instead of once")
        start = self.source.index(old)
        for statement, probe in self._probed_statements:
            if statement.tokens[0].start <= start < statement.tokens[-1].end:
                return Mutant(
                    name, self.path, self._line(start), "named", Edit(start, start + len(old), new), old, probe
                )
        raise ValueError(f"{old!r} does not begin in a statement of a function of {self.path}")

    def _add_block_probes(self) -> None:
        """Put a probe before each series of statements that has no branch inside."""
        probes_by_indent: dict[int, int] = {}
        previous: Statement | None = None
        for statement in syntax.statements(self.source):
            indent = statement.indent
            first = statement.tokens[0]
            begins_series = previous is None or (previous.indent, previous.function) != (indent, statement.function)
            if first.text in CONTINUATIONS:
                # An ``elif`` has the probe of its ``if``, and a ``case`` that of its ``match``.
                if previous is not None and previous.indent < indent:
                    probes_by_indent[indent] = probes_by_indent[previous.indent]
            elif begins_series:
                probes_by_indent[indent] = self._new_probe()
                margin = self.source[self.source.rfind("\n", 0, first.start) + 1 : first.start]
                call = f"{self.counter_name}({probes_by_indent[indent]})"
                self._insertions.append(((first.start, 0), f"{call}\n{margin}"))
            self._probed_statements.append((statement, probes_by_indent[indent]))
            previous = statement

    def _mutate_conditions(self, statement: Statement, probe: int) -> None:
        tokens = statement.tokens
        for index, token in enumerate(tokens):
            if token.text not in ("if", "elif", "while"):
                continue
            condition = syntax.condition_after(tokens, index)
            if texts(condition) == ["True"]:
                continue
            self._force(statement, condition, value=False)
            # Everybody notices a loop that never ends, so such a mutant would only flatter the rate.
            if token.text != "while":
                self._force(statement, condition, value=True)
                self._add(statement, "invert", condition, f"not ({self._text(condition)})", probe)
            self._drop_operands(statement, condition)
        if statement.in_predicate and tokens[0].text == "return" and len(tokens) > 1:
            result = tokens[1:]
            self._add(statement, "invert", result, f"not ({self._text(result)})", probe)
            self._drop_operands(statement, result)

    def _drop_operands(self, statement: Statement, condition: Tokens) -> None:
        for operand, operator in syntax.operands(condition):
            self._force(statement, operand, value=operator == "and")

    def _force(self, statement: Statement, condition: Tokens, *, value: bool) -> None:
        """Add the mutant that gives a condition a fixed value, and a probe for the times when it has the other one."""
        probe = self._new_probe()
        start = condition[0].start
        end = condition[-1].end
        call = f"{self.counter_name}({probe})"
        # Of two pairs of brackets, the longer one opens first and closes last. The probe's number decides a tie.
        self._insertions.append(((start, 1, -end, -probe), "(("))
        self._insertions.append(((end, -1, -start, probe), f") or not {call})" if value else f") and {call})"))
        ending = "or True" if value else "and False"
        self._add(statement, "drop-condition", condition, f"(({self._text(condition)}) {ending})", probe)

    def _mutate_calls(self, statement: Statement, probe: int) -> None:
        tokens = statement.tokens
        words = texts(tokens)
        called = tokens[2:] if words[:2] == ["yield", "from"] else tokens
        if syntax.is_call(called) and words[0] != "super":
            # A generator must stay one, even if this was its only ``yield``.
            self._add(statement, "drop-call", tokens, "pass" if called is tokens else "yield from ()", probe)
        for index, word in enumerate(words[:-1]):
            if words[index + 1] != "(":
                continue
            is_method = index > 0 and words[index - 1] == "."
            if word in SWAPPED and not is_method:
                self._add(statement, "min-max", tokens[index : index + 1], SWAPPED[word], probe)
            elif is_method and (word == "await_sync" or word.lstrip("_") in SYNC_WAITS):
                self._skip_sync(statement, index, probe)

    def _skip_sync(self, statement: Statement, index: int, probe: int) -> None:
        """Add the mutant that continues at once where the method at *index* would wait for a sync."""
        tokens = statement.tokens
        argument = syntax.arguments_after(tokens, index)
        if "," in syntax.outermost(argument)[:-1]:
            return
        call = tokens[syntax.receiver_start(tokens, index) : index + len(argument) + 3]
        waiter = self._text(argument).rstrip(",")
        text = f"{waiter}.covered()" if tokens[index].text == "await_sync" else f"({waiter})()"
        self._add(statement, "skip-sync", call, text, probe)

    def _add(self, statement: Statement, operator: str, tokens: Tokens, text: str, probe: int) -> None:
        identity = " ".join([self.path, statement.function, *texts(statement.tokens), *texts(tokens), *text.split()])
        self._occurrences[identity] += 1
        id = hashlib.sha256(f"{identity} {self._occurrences[identity]}".encode()).hexdigest()[:10]
        edit = Edit(tokens[0].start, tokens[-1].end, text)
        self.mutants.append(Mutant(id, self.path, self._line(edit.start), operator, edit, self._text(tokens), probe))

    def _new_probe(self) -> int:
        self._probe_count += 1
        return self._probe_count - 1

    def _text(self, tokens: Tokens) -> str:
        return self.source[tokens[0].start : tokens[-1].end]

    def _line(self, offset: int) -> int:
        return self.source.count("\n", 0, offset) + 1


def _only_observes(statement: Statement) -> bool:
    words = texts(statement.tokens)
    called = {word for word, following in pairwise(words) if following == "("}
    return bool(called & OBSERVING_CALLS or OBSERVING_FUNCTIONS.intersection(statement.function.split(".")))
