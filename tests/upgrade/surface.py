"""Describes what programs can rely on: public Python names and signatures, command-line flags, and HTTP routes.

Run as a script, it prints the part that the manual of the imported dynafast shows. ``saved/README.md`` says how to save
that as the snapshot of a release.
"""

import importlib
import inspect
import json
import pkgutil
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
from starlette.routing import compile_path

import dynafast
from dynafast.cli.main import Exit, cli
from dynafast.web.app import make_app

Surface = dict[str, dict[str, Any]]

# In these modules, every class and function without a leading underscore is public.
MODULES = ("dynafast.errors", "dynafast.testing", "dynafast.celery", "dynafast.tracing")
SESSION_CLASSES = ("Sessions", "flask.SessionInterface", "starlette.SessionMiddleware")  # in dynafast.sessions


def describe() -> Surface:
    """Return the public surface: a few facts for each name, command, flag and route."""
    return dict(sorted([*_python(), *_command("dynafast", cli), *_exit_statuses(), *_routes()]))


def documented(surface: Surface, root: Path) -> Surface:
    """Return the entries whose name occurs in the manual for users, in the checkout at *root*."""
    pages = [root / "README.md", *(path for path in root.glob("docs/*/*.md") if path.parent.name != "internals")]
    words = set(re.findall(r"[\w-]+", " ".join(page.read_text(encoding="utf-8") for page in pages)))

    def is_shown(name: str) -> bool:
        last = re.split(r"[ .]", name)[-1]
        return (
            last.removeprefix("Async") in words or last.startswith("__") or name.startswith(("route ", "exit status "))
        )

    return {name: facts for name, facts in surface.items() if is_shown(name)}


def breaks(old: Surface, new: Surface) -> list[str]:
    """Return a line for each way in which a program written against *old* fails with *new*."""
    found = [f"{name} is gone" for name in old if name not in new]
    for name in old.keys() & new.keys():
        for fact, before in old[name].items():
            after = new[name].get(fact)
            if not _serves(fact, before, after):
                found.append(f"{name}: {fact} changed from {before} to {after}")
    return sorted(found)


def _serves(fact: str, before: Any, after: Any) -> bool:
    if after is None:
        return False
    if fact in ("positional", "arguments"):  # more may follow
        return after[: len(before)] == before
    if fact == "required":  # may only shrink
        return set(after) <= set(before)
    if fact in ("bases", "keywords", "choices", "methods"):  # may only grow
        return set(after) >= set(before)
    if fact == "defaults":
        return after.items() >= before.items()
    return after == before


def _python() -> Iterator[tuple[str, dict[str, Any]]]:
    for name in dynafast.__all__:
        yield from _object(f"dynafast.{name}", getattr(dynafast, name))
    for module in MODULES:
        for name, item in vars(importlib.import_module(module)).items():
            if not name.startswith("_") and getattr(item, "__module__", None) == module:
                yield from _object(f"{module}.{name}", item)
    for name in SESSION_CLASSES:
        yield from _object(f"dynafast.sessions.{name}", pkgutil.resolve_name(f"dynafast.sessions.{name}"))
    for kind in (dynafast.Client, dynafast.AsyncClient):
        atomic = kind("127.0.0.1:1").atomic  # a client connects at its first call only
        yield from _members(f"dynafast.{kind.__name__}.atomic", type(atomic))


def _object(name: str, item: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    if type(item).__module__.startswith("_pytest"):  # pytest passes the arguments of a fixture, and programs cannot
        yield name, signature_of(item) | {"required": []}
        return
    if not inspect.isclass(item):
        yield name, signature_of(item)
        return
    facts: dict[str, Any] = {"pickled as": f"{item.__module__}.{item.__qualname__}"}
    if issubclass(item, Exception):
        facts["bases"] = [base.__name__ for base in item.__mro__[1:]]
    if inspect.isfunction(item.__init__) or inspect.isfunction(item.__new__):
        facts |= signature_of(item)
    yield name, facts
    yield from _members(name, item)


def _members(name: str, kind: type) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield what a class of ours defines, or inherits from another class of ours."""
    ours = [base for base in kind.__mro__ if base.__module__.startswith("dynafast")]
    protocols = {"__enter__", "__exit__", "__aenter__", "__aexit__"}
    for member in {member for base in ours for member in vars(base)}:
        if member in protocols:
            yield f"{name}.{member}", {}
        elif not member.startswith("_"):
            item = getattr(kind, member)
            if inspect.isfunction(item):
                yield f"{name}.{member}", signature_of(item)
            else:
                yield f"{name}.{member}", {"value": item} if isinstance(item, str) else {}


def signature_of(function: Any) -> dict[str, Any]:
    every = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    named = [p for p in every if p.kind not in (p.VAR_POSITIONAL, p.VAR_KEYWORD)]
    return {
        "positional": [p.name for p in every if p.kind <= p.VAR_POSITIONAL],
        "keywords": [p.name for p in every if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY, p.VAR_KEYWORD)],
        "required": [p.name for p in named if p.default is p.empty],
        "defaults": {p.name: repr(p.default) for p in named if p.default is not p.empty},
        "async": inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function),
    }


def _command(path: str, command: click.Command) -> Iterator[tuple[str, dict[str, Any]]]:
    # Programs know an argument only by its position.
    arguments = [param for param in command.params if isinstance(param, click.Argument)]
    positions = {param.name: f"argument {number}" for number, param in enumerate(arguments, 1)}
    required = [positions.get(param.name, param.opts[0]) for param in command.params if param.required]
    yield path, {"arguments": list(positions.values()), "required": required}
    for param in command.params:
        if isinstance(param, click.Option):
            facts: dict[str, Any] = {"takes a value": not (param.is_flag or param.count)}
            if param.multiple:
                facts["repeatable"] = True
            if isinstance(param.type, click.Choice) and param.name != "scenario":  # those come and go with the code
                facts["choices"] = list(param.type.choices)
            if param.envvar:
                facts["variable"] = param.envvar
            for flag in (*param.opts, *param.secondary_opts):
                yield f"{path} {flag}", facts
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            _, found, _ = command.resolve_command(context, [name])
            assert found is not None
            yield from _command(f"{path} {name}", found)


def _exit_statuses() -> Iterator[tuple[str, dict[str, Any]]]:
    for status in Exit:
        yield f"exit status {status.name}", {"value": status.value}


def _routes() -> Iterator[tuple[str, dict[str, Any]]]:
    routes: dict[str, set[str]] = {}
    for route in make_app(["127.0.0.1:1"], None, loopback=True).routes:
        _, path, _ = compile_path(route.path)  # without the converters of its parameters
        routes.setdefault(path, set()).update(getattr(route, "methods", None) or ["GET"])
    for path, methods in routes.items():
        yield f"route {path}", {"methods": sorted(methods)}


if __name__ == "__main__":
    checkout = Path(dynafast.__file__).parents[1]
    lines = [f"{json.dumps(name)}: {json.dumps(facts)}" for name, facts in documented(describe(), checkout).items()]
    sys.stdout.write("{\n" + ",\n".join(lines) + "\n}\n")
