"""Draws arguments: plausible ones, which get a call past its first checks, and wrong ones."""

import ast
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from dynafast._ext.codec import dumps
from dynafast._ext.data.record import Record


class Overstated(list):
    """Claims more elements than it has."""

    def __len__(self) -> int:
        return 1000


class Clearing:
    """Empties its list when it is used as a number or compared, as another thread might."""

    def __init__(self, owner: list) -> None:
        self.owner = owner

    def __index__(self) -> int:
        self.owner.clear()
        return 1

    def __eq__(self, _other: object) -> bool:
        self.owner.clear()
        return True


def _shrinking() -> list:
    elements: list = []
    elements += [Clearing(elements) for _ in range(50)]
    return elements


def _endless() -> list:
    """Return a list, a dict and a DynamoDB value that contain themselves, and so are nested without end."""
    elements, members, value = [], {}, {}
    elements.append(elements)
    members["M"] = members
    value["L"] = [value]
    return [elements, members, value]


def wrong_values() -> list:
    """Return new ones, since a call may change them."""
    return [
        *(None, True, object(), int, lambda *_, **__: None),
        *(0, -1, 255, 70_000, -(2**31), 2**62, 2**63 - 1, -(2**63), 2**64 - 1, 2**200, float("nan"), float("inf")),
        *(b"", b"\xff", b"\xff" * 40, b"\x81" * 70_000, bytearray(3), memoryview(b"abcd")[::2], "", "\ud800"),
        *((), (None,), [], [None] * 3, [(None, None)], [b""], {}, {None: None}, {1}, iter([1])),
        *(Overstated([1]), _shrinking(), *_endless()),
    ]


RECORD = Record().put(actor=1, counter=1, time=1, write_id=bytes(16), value=b"value")
PARTS_MAX = 8
SCALARS = {
    "int": [0, 1, 1, 1, 2, 8, 16],
    "float": [0.5, 1.0],
    "bool": [False, True],
    "str": ["key", "S", "1"],
    "bytes": [b"1", b"key", bytes(8), bytes(8) + b"key", bytes(16), b"l" + dumps([b"1", b"key"]), RECORD.encode()],
    "type": [int, list, dict],
}
SEQUENCES = {"list": list, "Iterable": list, "Sequence": list, "Collection": list, "set": set, "frozenset": frozenset}


class Values:
    """*instance* returns an object of the class with a given name, or None."""

    def __init__(self, rng: Random, instance: Callable[[str], Any]) -> None:
        self.rng = rng
        self.instance = instance

    def plausible(self, annotation: ast.expr | None) -> Any:
        """Return a value of the annotated type, as far as that is known."""
        count = self.rng.choice([1, 1, 2])
        match annotation:
            case ast.Constant(None):
                return None
            case ast.BinOp(left, _, right):
                return self.plausible(self.rng.choice([left, right]))
            case ast.Name(name) | ast.Subscript(ast.Name(name)) if name in SCALARS:
                return self.rng.choice(SCALARS[name])
            case ast.Subscript(ast.Name("Callable"), ast.Tuple([_, result])):
                return lambda *_, **__: self.plausible(result)
            case ast.Subscript(ast.Name("tuple"), ast.Tuple([element, ast.Constant()])):
                return tuple(self.plausible(element) for _ in range(count))
            case ast.Subscript(ast.Name("tuple"), ast.Tuple(elements)):
                return tuple(map(self.plausible, elements))
            case ast.Subscript(ast.Name("dict" | "Mapping"), ast.Tuple([key, value])):
                return {self.plausible(key): self.plausible(value) for _ in range(count)}
            case ast.Subscript(ast.Name(name), element) if name in SEQUENCES:
                return SEQUENCES[name](self.plausible(element) for _ in range(count))
            case ast.Name(name) | ast.Subscript(ast.Name(name)) if (found := self.instance(name)) is not None:
                return found
        return self.rng.choice([None, 1, b"key", "key", (1, 1), self.rng.random])


def with_wrong_part(container: list | tuple | dict, wrong: Any) -> Iterator[Any]:
    """Yield a copy of a container for each of its parts, at any depth, in which that part is wrong."""
    is_dict = type(container) is dict
    for place, part in list(container.items() if is_dict else enumerate(container))[:PARTS_MAX]:
        nested = with_wrong_part(part, wrong) if type(part) in (list, tuple, dict) else ()
        for replacement in (wrong, *nested):
            if is_dict:
                yield container | {place: replacement}
            else:
                yield type(container)([*container[:place], replacement, *container[place + 1 :]])
