"""Finds what can be called, and with which parameters."""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

import dynafast
from dynafast.client.atomic.aio import AsyncAtomic
from dynafast.client.atomic.blocking import Atomic

PACKAGE = Path(dynafast.__file__).parent
OPERATORS = {"__contains__", "__delitem__", "__eq__", "__getitem__", "__iter__", "__len__", "__repr__", "__setitem__"}


class Parameter(NamedTuple):
    name: str
    annotation: ast.expr | None
    by_keyword: bool
    is_optional: bool


def name_of(target: Any) -> str:
    return f"{target.__module__}.{target.__qualname__}"


def public_api() -> list[Any]:
    """Return the functions and classes that applications use."""
    return [Atomic, AsyncAtomic, *(getattr(dynafast, name) for name in dynafast.__all__)]


def compiled() -> Iterator[Any]:
    """Yield the public functions and classes of every compiled module that this platform has."""
    for source in sorted((PACKAGE / "_ext").rglob("*.pyx")):
        module = ".".join(source.relative_to(PACKAGE.parent).with_suffix("").parts)
        if find_spec(module) is None:
            continue
        for name, target in vars(import_module(module)).items():
            if not name.startswith("_") and callable(target) and getattr(target, "__module__", None) == module:
                yield target


def _own_bases(kind: type) -> list[type]:
    return [base for base in kind.__mro__ if base.__module__.startswith("dynafast")]


def members(kind: type) -> list[str]:
    """Return the names of the public methods, operators and properties of a class."""
    names = {name for base in _own_bases(kind) for name in vars(base)}
    return sorted(name for name in names if name in OPERATORS or not name.startswith("_"))


@cache
def _definitions(module: str) -> dict[str, ast.arguments]:
    """Return the parameters of a module's functions by qualified name. Those of a compiled module are in its stub."""
    path = Path(inspect.getfile(sys.modules[module]))
    if path.suffix != ".py":
        path = path.with_name(f"{module.rpartition('.')[2]}.pyi")
    found = {}
    for node in ast.parse(path.read_text()).body if path.exists() else []:
        prefix, body = (f"{node.name}.", node.body) if isinstance(node, ast.ClassDef) else ("", [node])
        for function in body:
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                found[prefix + function.name.replace("__new__", "__init__")] = function.args
    return found


def _declared(arguments: ast.arguments) -> list[Parameter]:
    positional = [each for each in arguments.posonlyargs + arguments.args if each.arg not in ("self", "cls")]
    found = [Parameter(each.arg, each.annotation, by_keyword=False, is_optional=False) for each in positional]
    for each, default in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True):
        found.append(Parameter(each.arg, each.annotation, by_keyword=True, is_optional=default is not None))
    return found


def _inspected(function: Any) -> list[Parameter]:
    try:
        signature = inspect.signature(function)
    except TypeError, ValueError:
        return [Parameter("argument", None, by_keyword=False, is_optional=True)]
    return [
        Parameter(name, None, by_keyword=each.kind is each.KEYWORD_ONLY, is_optional=False)
        for name, each in signature.parameters.items()
        if name != "self"
    ]


@cache
def parameters(target: Any, method: str = "__init__") -> list[Parameter]:
    """Return the parameters of a function, or of a method of a class."""
    if isinstance(target, type):
        places = [(base.__module__, f"{base.__name__}.{method}") for base in _own_bases(target)]
    else:
        places = [(target.__module__, target.__name__)]
    for module, name in places:
        if name in _definitions(module):
            return _declared(_definitions(module)[name])
    return _inspected(target if method == "__init__" else getattr(target, method))
