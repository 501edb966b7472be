"""Describes what programs can rely on: public Python names and signatures, command-line flags, and HTTP routes.

Run as a script, it prints the description of whichever dynafast it imports. ``saved/README.md`` says how to add the
snapshot of a release.
"""

import importlib
import inspect
import json
import pkgutil
import sys
from collections.abc import Iterator
from typing import Any

import click

import dynafast
from dynafast.cli.main import Exit, cli

Surface = dict[str, dict[str, Any]]

# In these modules, every class and function without a leading underscore is public.
MODULES = ("dynafast.errors", "dynafast.testing", "dynafast.celery", "dynafast.tracing")
SESSION_CLASSES = ("Sessions", "flask.SessionInterface", "starlette.SessionMiddleware")  # in dynafast.sessions


def describe() -> Surface:
    """Return the public surface: a few facts for each name, command, flag and route."""
    return dict(sorted([*_python(), *_command("dynafast", cli), *_simulator(), *_exit_statuses(), *_routes()]))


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


def _exists(module: str) -> bool:
    """Whether the imported dynafast has a module. `find_spec` would also find those of an editable install."""
    return module in {found.name for found in pkgutil.iter_modules(dynafast.__path__, "dynafast.")}


def _python() -> Iterator[tuple[str, dict[str, Any]]]:
    for name in dynafast.__all__:
        yield from _object(f"dynafast.{name}", getattr(dynafast, name))
    for module in filter(_exists, MODULES):
        for name, item in vars(importlib.import_module(module)).items():
            if not name.startswith("_") and getattr(item, "__module__", None) == module:
                yield from _object(f"{module}.{name}", item)
    if _exists("dynafast.sessions"):
        for name in SESSION_CLASSES:
            yield from _object(f"dynafast.sessions.{name}", pkgutil.resolve_name(f"dynafast.sessions.{name}"))
    for kind in (dynafast.Client, dynafast.AsyncClient):
        atomic = getattr(kind("127.0.0.1:1"), "atomic", None)  # a client connects at its first call only
        if atomic is not None:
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
    arguments = [param.name for param in command.params if isinstance(param, click.Argument)]
    required = [param.opts[0] for param in command.params if param.required]
    yield path, {"arguments": arguments, "required": required}
    for param in command.params:
        if isinstance(param, click.Option):
            facts: dict[str, Any] = {"takes a value": not (param.is_flag or param.count)}
            if param.multiple:
                facts["repeatable"] = True
            if isinstance(param.type, click.Choice):
                facts["choices"] = list(param.type.choices)
            if param.envvar:
                facts["variable"] = param.envvar
            for flag in (*param.opts, *param.secondary_opts):
                yield f"{path} {flag}", facts
    if isinstance(command, click.Group):
        context = click.Context(command)
        listed = command.list_commands(context)
        aliases = getattr(sys.modules["dynafast.cli.main"], "_ALIASES", {})  # older names, which help does not list
        for name in [*listed, *(alias for alias, target in aliases.items() if target in listed)]:
            _, found, _ = command.resolve_command(context, [name])
            assert found is not None
            yield from _command(f"{path} {name}", found)


def _simulator() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the names that ``sim --break`` takes, which are no `click.Choice`."""
    module = importlib.import_module("dynafast.cli.sim")
    tables = [getattr(module, name, ()) for name in ("CANARIES", "BROKEN_RULES", "RULE_ALIASES")]
    tables.append(getattr(module, "bugs", dict)())
    yield "injected bugs", {"choices": sorted({name for table in tables for name in table})}


def _exit_statuses() -> Iterator[tuple[str, dict[str, Any]]]:
    for status in Exit:
        yield f"exit status {status.name}", {"value": status.value}


def _routes() -> Iterator[tuple[str, dict[str, Any]]]:
    if not _exists("dynafast.web"):
        return
    from starlette.routing import compile_path

    from dynafast.web.app import make_app

    routes: dict[str, set[str]] = {}
    for route in make_app(["127.0.0.1:1"], None, loopback=True).routes:
        _, path, _ = compile_path(route.path)  # without the converters of its parameters
        routes.setdefault(path, set()).update(getattr(route, "methods", None) or ["GET"])
    for path, methods in routes.items():
        yield f"route {path}", {"methods": sorted(methods)}


if __name__ == "__main__":
    lines = [f"{json.dumps(name)}: {json.dumps(facts)}" for name, facts in describe().items()]
    sys.stdout.write("{\n" + ",\n".join(lines) + "\n}\n")
