"""Makes the wrong calls of one function or class."""

import asyncio
import inspect
import reprlib
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from random import Random
from typing import Any

from tests.ext.wrong_arguments.examples import examples
from tests.ext.wrong_arguments.surface import Parameter, members, name_of, parameters
from tests.ext.wrong_arguments.values import Values, with_wrong_part, wrong_values

ATTEMPTS = 25  # to find arguments that a function accepts
ODD_INSTANCES = 12  # of each class, made from wrong arguments
PATIENCE_S = 0.05  # some calls wait by design, for a lock or for the next change
INTERRUPTIONS_MAX = 3  # for each function
FAILED = object()
LABELS = [reprlib.repr(value) if type(value).__module__ == "builtins" else type(value) for value in wrong_values()]


class Interrupted(BaseException):
    pass


class Caller:
    """*announce* is told each call before it is made. *instances* and *classes* are by the name of the class."""

    def __init__(
        self, announce: Callable[[str], None], instances: dict[str, list], classes: dict[str, list[type]], address: str
    ) -> None:
        self.announce, self.instances, self.classes = announce, instances, classes
        self.examples = examples(address)
        self.rng = Random(0)
        self.values = Values(self.rng, self._instance)
        self.loop = asyncio.new_event_loop()
        self.share = 1.0
        self.is_calling = False
        self.interruptions = 0
        signal.signal(signal.SIGALRM, self._interrupt)

    def exercise(self, target: Any, seed: int, share: float = 1) -> None:
        """Call a function. Or call a class, and then the methods of its instances, however odd these are.

        *share* is the part of the wrong arguments to try. The seed decides which.
        """
        self.share = share
        name = name_of(target)
        self.rng.seed(f"{seed}/{name}")
        made = self._vary(name, target, parameters(target))
        if not isinstance(target, type):
            return
        live = [("in use", each) for each in self.instances.get(target.__name__, []) if type(each) is target]
        odd = self.rng.sample(made, min(len(made), round(ODD_INSTANCES * share)))
        if (blank := self._call(f"{name}.__new__", partial(target.__new__, target))) is not FAILED:
            odd.append(("made by __new__ alone", blank))
        for member in sorted(members(target), key=lambda member: "close" in member):
            for origin, instance in (live or made)[:1]:
                self._use(self._vary, instance, member, origin)
            for origin, instance in odd:
                self._use(partial(self._accepted, attempts=2), instance, member, origin)
        self.announce(f"the deallocation of a {name}")

    def _use(self, how: Callable, instance: Any, member: str, origin: str) -> None:
        label = f"[{origin}] {name_of(type(instance))}.{member}"
        method = self._call(label, partial(getattr, instance, member))
        if method is not FAILED and callable(getattr(type(instance), member, None)):
            how(label, method, parameters(type(instance), member))

    def _vary(self, label: str, function: Callable, declared: list[Parameter]) -> list[tuple[str, Any]]:
        """Make one argument at a time wrong. Return the calls that succeeded, with their results."""
        arguments, result = self._accepted(label, function, declared)
        results = [(label, result)]
        for parameter in declared:
            for shown, wrong in self._replacements(arguments.get(parameter.name)):
                if self.interruptions >= INTERRUPTIONS_MAX:
                    break
                call = f"{label}({parameter.name}={shown})"
                results.append((call, self._call(call, _bind(function, declared, arguments | {parameter.name: wrong}))))
        return [(call, result) for call, result in results if result is not FAILED]

    def _replacements(self, right: Any) -> Iterator[tuple[str, Any]]:
        for label, wrong in zip(LABELS, wrong_values(), strict=True):
            if wrong is not None and self.rng.random() >= self.share:
                continue
            yield label, wrong
            if type(right) in (list, tuple, dict):
                for container in with_wrong_part(right, wrong):
                    yield f"a {type(right).__name__} with {label}", container
            elif inspect.isfunction(right):
                yield f"a function that returns {label}", lambda *_, wrong=wrong, **__: wrong
        with suppress(TypeError):
            yield f"{type(right).__name__}.__new__()", type(right).__new__(type(right))

    def _accepted(
        self, label: str, function: Callable, declared: list[Parameter], attempts: int = ATTEMPTS
    ) -> tuple[dict[str, Any], Any]:
        """Return plausible arguments and their result, preferably of a call that does not raise."""
        self.interruptions = 0
        for _ in range(attempts if declared else 1):
            arguments = {each.name: self.values.plausible(each.annotation) for each in declared if not each.is_optional}
            arguments |= self.examples.get(getattr(function, "__name__", ""), {}) | self.examples.get(label, {})
            result = self._call(f"{label}(plausible arguments)", _bind(function, declared, arguments))
            if result is not FAILED or self.interruptions:
                break
        return arguments, result

    def _instance(self, name: str) -> Any:
        if name not in self.instances:
            self.instances[name] = []
            for kind in self.classes.get(name, []):
                _, made = self._accepted(name_of(kind), kind, parameters(kind))
                if made is not FAILED:
                    self.instances[name].append(made)
        return self.rng.choice(self.instances[name] or [None])

    def _call(self, label: str, function: Callable[[], Any]) -> Any:
        self.announce(label)
        signal.setitimer(signal.ITIMER_REAL, PATIENCE_S, PATIENCE_S)
        try:
            try:
                self.is_calling = True
                return self._started(function())
            finally:
                self.is_calling = False
        except BaseException:  # noqa: BLE001 - only a crash is a failure
            return FAILED

    def _started(self, result: Any) -> Any:
        """Run a coroutine, or the first step of a generator: only then do these look at their arguments."""
        if inspect.isasyncgen(result):
            result = anext(result, None)
        if inspect.isawaitable(result):
            return self.loop.run_until_complete(result)
        if isinstance(result, Iterator):
            next(result, None)
        return result

    def _interrupt(self, *_: object) -> None:
        if self.is_calling:
            self.interruptions += 1
            raise Interrupted


def _bind(function: Callable, declared: list[Parameter], arguments: dict[str, Any]) -> Callable[[], Any]:
    given = [each for each in declared if each.name in arguments]
    keywords = {each.name: arguments[each.name] for each in given if each.by_keyword}
    return partial(function, *(arguments[each.name] for each in given if not each.by_keyword), **keywords)
