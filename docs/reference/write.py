"""Writes the pages of this folder from the code: `make reference`. A test compares them with it."""

import inspect
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property, reduce
from operator import or_
from pathlib import Path
from typing import Any, TypeAliasType, Union, Unpack, get_args, get_origin, get_type_hints

import click

import dynafast
import dynafast.core.redis.service
from dynafast import sessions
from dynafast.cli.main import cli
from dynafast.client.atomic import Atomic
from dynafast.client.maps.blocking import BaseMap
from dynafast.config import OPTIONS, default_of
from dynafast.core.redis import table
from dynafast.core.redis.differences import DIFFERENCES
from dynafast.sim import registry
from dynafast.sim.checks.excuses import Excuse
from dynafast.sim.probes import PROBES
from dynafast.testing import Cluster, Gateway, LoadResult, Node, run_load, run_load_async

FOLDER = Path(__file__).parent
REPEATED_AT = """An option that is not called repeatable is refused if it is given different values.

If you repeat `--at`, the last one decides which cluster is meant, so that you can override the address
that a script passes. Earlier addresses are used only if they belong to that cluster. If the last node is down, an
earlier one must list it as a present or former member. Otherwise the command refuses to run.
The servers `web` and `dynamodb` treat all their addresses as one list.

"""
COMMON_MIN = 3  # commands with the same option, from which on it is described once for all
NOTE = "<!-- Generated from the code by `make reference`. -->\n\n"

REDIS_FAMILIES = {
    "keys": "Keys",
    "strings": "Strings",
    "hashes": "Hashes",
    "sets": "Sets",
    "zsets": "Sorted sets",
    "lists": "Lists",
    "keyspace": "Whole databases",
    "transactions": "Transactions",
    "scripting": "Scripts",
    "connection": "Connection and pub/sub",
    "server": "Server",
}

# Keyword options that many methods take. Their types are listed once, and left out of the signatures.
SHARED_OPTIONS = {
    "int | None": ("r", "w", "pr", "pw", "dw", "fence", "if_version", "limit"),
    "bool | None": ("sloppy", "degrade"),
    "bool": ("overwrite", "keep_ttl", "if_absent", "reverse", "existing", "follow"),
    "bytes | None": ("context", "cursor"),
    "bytes | str": ("prefix",),
    "bytes | str | None": ("start", "stop"),
    "float | timedelta | None": ("timeout", "ttl"),
}

# Sets of keyword options that many methods take. A signature that has a whole set shows only its name.
OPTION_SETS = {
    "range_options": ("start", "stop", "prefix", "r", "pr", "sloppy", "degrade", "reverse", "limit", "timeout"),
    "quorums": ("r", "w", "pr", "pw", "dw", "sloppy", "degrade"),
    "write_quorums": ("w", "pw", "dw", "sloppy", "degrade"),
    "read_quorums": ("r", "pr", "sloppy", "degrade"),
}

# Base classes without a section of their own.
_INLINED = ("Server", "Lifecycle", "_Keys", "_Bulk", "_Ordinary", "_Atomic", "_Map", "BaseSessions")
_SECTION = re.compile(r"^(Args|Attributes|Raises|Returns|Yields):$")
_ITEM = re.compile(r"^ {4}(?! )([\w`, *]+): ")  # a deeper line continues the item above
_DEFAULT = re.compile(r"  \[default: ([^];]+)]$")
_MODULE = re.compile(r"\b(?:[a-z_]+\.)+(?=[A-Z])")


def pages() -> dict[str, str]:
    """Return the text of each page by the name of its file."""
    return {
        "settings.md": _settings(),
        "commands.md": _commands(),
        "python.md": _python(),
        "redis-commands.md": _redis(),
        "simulator.md": _simulator(),
    }


def _table(*rows: tuple[str, ...]) -> str:
    """Return a table. The first row is its header."""
    lines = [" | ".join(text.replace("|", "\\|") for text in row) for row in rows]
    return "".join(f"| {line} |\n" for line in [lines[0], " | ".join("---" for _ in rows[0]), *lines[1:]]) + "\n"


def _settings() -> str:
    rows = [
        (
            f"`--{name.replace('_', '-')}`<br>`DYNAFAST_{name.upper()}`<br>`{name}`",
            f"{option.meaning}<br>`{option.form}`",
            default_of(name),
        )
        for name, option in OPTIONS.items()
    ]
    return (
        f"# Node settings\n\n{NOTE}"
        "Settings of `dynafast serve`, in order of precedence: flag, environment variable, the TOML file named by\n"
        "`--config` or `DYNAFAST_CONFIG`, default. `dynafast status --config` shows a running node's settings and\n"
        "their sources; `--explain` adds their meanings.\n\n"
        "A path may begin with `~`, for the home directory. The TOML file must be in UTF-8.\n"
        "Every command warns of a variable whose name is a near miss of\n"
        "one of ours, such as `DYNAFAST_REPLICA`.\n\n"
        + _table(("flag, variable, name in the file", "meaning, value", "default"), *rows)
    )


def _redis() -> str:
    text = (
        f"# Redis commands\n\n{NOTE}"
        "These commands reply as Redis 7.0 does, in RESP2 and RESP3, on the [atomic databases](redis.md).\n"
        "[A differential test](../../tests/redis/test_differential.py) checks that against a real server.\n"
        "*LWW* marks those that also work where the [last write wins](redis.md#last-write-wins).\n\n"
        "## Differences from Redis\n\n" + "".join(f"- {each.text}\n" for each in DIFFERENCES.values()) + "\n"
        "Commands that this page does not list are unknown. These are refused with their reason:\n\n"
    )
    refused = [(", ".join(f"`{name}`" for name in names.split()), why) for why, names in table.REFUSED.items()]
    text += _table(("commands", "reason"), *refused)
    # Commands that have the same summary and flags share a row.
    families: dict[str, dict[tuple[str, ...], list[str]]] = {family: defaultdict(list) for family in REDIS_FAMILIES}
    for row in table.rows():
        usage = f"{row.name.decode()} {row.syntax}".strip()
        needs = "write" if row.flags & table.WRITE else "none" if row.flags & table.NO_AUTH else "read"
        families[row.family][row.summary, needs, "yes" if row.flags & table.LWW else ""].append(f"`{usage}`")
    for family, groups in families.items():
        rows = [(", ".join(usages), *facts) for facts, usages in groups.items()]
        text += f"## {REDIS_FAMILIES[family]}\n\n" + _table(("command", "summary", "token", "LWW"), *rows)
    return text


def _simulator() -> str:
    files: dict[str, list[str]] = {}
    for name, (function, _) in registry.scenarios().items():
        files.setdefault(function.__module__.replace(".", "/") + ".py", []).append(f"`{name}`")
    scenarios = [
        (f"[`{file.partition('sim/')[2]}`](../../{file})", ", ".join(names)) for file, names in sorted(files.items())
    ]
    return (
        f"# Scenarios and injected bugs\n\n{NOTE}"
        "Names for the [simulator](../internals/simulation.md)'s `--scenario` and `--break`.\n"
        "Injected bugs [need a checkout](../internals/extending.md#inject-a-bug).\n\n"
        + _table(("described in", "scenarios"), *scenarios)
        + _bugs("Python", is_compiled=False)
        + _bugs("Cython", is_compiled=True)
        + "## Code probes\n\n[Rules](../internals/simulation.md#reached-rules) that have a probe of their own.\n\n"
        + _table(("probe", "what has happened"), *((f"`{name}`", text) for name, text in PROBES.items()))
        + _excuses()
    )


def _excuses() -> str:
    """Return the section on excuses. It links to their sentences instead of repeating them."""
    groups: dict[str, list[str]] = defaultdict(list)
    for excuse in Excuse:
        heading = _heading_above(excuse.sentence, FOLDER.parent / excuse.page)
        anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        groups[f"[{heading}](../{excuse.page}#{anchor})"].append(f"`{excuse.label}`")
    return (
        "## Excuses\n\nWhat the checkers [tolerate](../internals/simulation.md#excuses), by its name in reports.\n"
        "[`excuses.py`](../../dynafast/sim/checks/excuses.py) quotes the sentence that allows each.\n\n"
        + _table(("allowed by", "excuses"), *((link, ", ".join(names)) for link, names in groups.items()))
    )


def _heading_above(sentence: str, page: Path) -> str:
    """Return the heading of the section that has a sentence, which is given without its markup."""
    text = re.sub(r"\[([^]]*)]\([^)]*\)", r"\1", page.read_text(encoding="utf-8"))
    for section in re.split(r"^#+ ", re.sub("[*`]", "", text), flags=re.MULTILINE):
        if sentence in " ".join(section.split()):
            return section.partition("\n")[0]
    raise LookupError(f"{page} lacks the sentence of an excuse: {sentence}")


def _bugs(language: str, *, is_compiled: bool) -> str:
    """Return the section on the injected bugs of one language. Those that violate the same invariants share a row."""
    groups: dict[str, list[str]] = defaultdict(list)
    for name, bug in sorted(registry.bugs().items()):
        if bug.is_compiled == is_compiled:
            invariants = ", ".join(sorted({f"`{sign.partition(':')[0]}`" for sign in bug.signs}))
            groups[invariants].append(f"**`{name}`** (`{bug.scenario}`)")
    rows = [(invariants, ", ".join(names)) for invariants, names in sorted(groups.items())]
    header = ("invariants that they can violate", "injected bugs, each with the scenario that catches it")
    return f"## Injected bugs in {language}\n\n" + _table(header, *rows)


def _all_commands(group: click.Group, path: str) -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield f"{path} {name}", command
        if isinstance(command, click.Group):
            yield from _all_commands(command, f"{path} {name}")


def _options(command: click.Command, path: str) -> list[tuple[str, str]]:
    """Return the options of a command, each with its help, as ``--help`` shows them."""
    context = click.Context(command, info_name=path)
    records = [param.get_help_record(context) for param in command.params if isinstance(param, click.Option)]
    return [(f"`{record[0]}`", record[1]) for record in records if record]


def _common_options(commands: Iterable[list[tuple[str, str]]]) -> list[tuple[str, str]]:
    """Return the options that many commands have. If one has several defaults, only the usual one counts."""
    used = Counter(option for options in commands for option in options)
    usual: dict[str, str] = {}
    for (name, meaning), count in used.most_common():
        if count >= COMMON_MIN:
            usual.setdefault(name, meaning)
    return sorted(usual.items())


def _mention(name: str, meaning: str, common: dict[str, str]) -> str | None:
    """Return how a command names a common option, with its own default if that differs; None if it is not common."""
    usual = common.get(name)
    if usual is None or _DEFAULT.sub("", usual) != _DEFAULT.sub("", meaning):
        return None
    flag = f"`{name.strip('`').split()[0]}`"
    if meaning == usual:
        return flag
    default = _DEFAULT.search(meaning)
    return default and f"{flag} (default: {default[1]})"


def _commands() -> str:
    commands = dict(_all_commands(cli, "dynafast"))
    options = {path: _options(command, path) for path, command in commands.items()}
    common = _common_options(options.values())
    text = f"# Commands\n\n{NOTE}{inspect.cleandoc(cli.help or '')}\n\n"
    text += "Many commands share these options. Each section names those that its command takes. "
    text += "A command without a synopsis takes no arguments.\n\n"
    text += _table(("option", "meaning"), *common) + REPEATED_AT
    for path, command in commands.items():
        usage = " ".join(command.collect_usage_pieces(click.Context(command)))
        synopsis = "" if usage == "[OPTIONS]" else f"```text\n{path} {usage}\n```\n\n"
        text += f"## {path}\n\n{synopsis}{inspect.cleandoc(command.help or '')}\n\n"
        mentions = {option: _mention(*option, dict(common)) for option in options[path]}
        own = [option for option, mention in mentions.items() if mention is None]
        shared = [mention for mention in mentions.values() if mention is not None]
        if path in ("dynafast serve", "dynafast init"):
            text += "The options are the [node settings](settings.md).\n\n"
            continue
        if own:
            text += _table(("option", "meaning"), *own)
        if shared:
            text += f"Shared options: {', '.join(shared)}.\n\n"
    return text.replace("\b\n", "")


def _prose(item: object) -> str:
    """Return a docstring as Markdown: the items of its sections become lists."""
    lines, inside = [], False
    for line in inspect.cleandoc(getattr(item, "__doc__", None) or "").splitlines():
        if section := _SECTION.match(line):
            lines += [f"{section[1]}:", ""]
            inside = True
        elif inside and line and not line.startswith(" "):
            lines.append(line)
            inside = False
        else:
            lines.append(_ITEM.sub(r"- **\1**: ", line).replace("        ", "  ", 1) if inside else line)
    return "\n".join(lines) + "\n\n"


def _expanded(annotation: Any) -> Any:
    """Return an annotation with its aliases written out, since the reference does not define them."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if isinstance(origin, TypeAliasType):
        return origin.__value__[arguments]
    return reduce(or_, map(_expanded, arguments)) if origin is Union else annotation


def _unpacked(parameter: inspect.Parameter) -> list[inspect.Parameter]:
    """Return the keywords that ``**options: Unpack[...]`` stands for; of any other parameter, itself."""
    if get_origin(parameter.annotation) is not Unpack:
        return [parameter.replace(annotation=_expanded(parameter.annotation))]
    hints = get_type_hints(get_args(parameter.annotation)[0])
    return [
        inspect.Parameter(name, parameter.KEYWORD_ONLY, default=..., annotation=hints[name])
        for name in sorted(hints, key=lambda name: name == "timeout")
    ]


def _parameters(text: str) -> list[str]:
    """Split a list of parameters at the commas that are outside all brackets."""
    parameters: list[str] = []
    depth = 0
    for piece in text.split(", "):
        if depth:
            parameters[-1] += f", {piece}"
        else:
            parameters.append(piece)
        depth += sum(map(piece.count, "[({")) - sum(map(piece.count, "])}"))
    return parameters


def _without_shared_type(parameter: str) -> str:
    """Return a keyword parameter without its type, if `SHARED_OPTIONS` has that."""
    name, _, rest = parameter.partition(": ")
    annotation, has_default, default = rest.partition(" = ")
    return f"{name}={default}" if has_default and name in SHARED_OPTIONS.get(annotation, ()) else parameter


def _with_option_set(parameters: list[str]) -> list[str]:
    """Return the parameters with the name of the largest of the `OPTION_SETS` that they have, in its place."""
    keywords = parameters[parameters.index("*") + 1 :] if "*" in parameters else []
    omissible = {text.partition("=")[0]: text for text in keywords if text.endswith(("=None", "=..."))}
    for name, options in OPTION_SETS.items():
        if omissible.keys() >= set(options):
            replaced = {omissible[option] for option in options}
            others = [text for text in parameters if text not in replaced]
            return [*(others[:-1] if others[-1] == "*" else others), f"**{name}"]
    return parameters


def _signature(name: str, function: object) -> str:
    """Return the signature of a function or class as a block of code."""
    assert callable(function)
    signature = inspect.signature(function)
    shown = [each for item in signature.parameters.values() if item.name != "self" for each in _unpacked(item)]
    text = _MODULE.sub("", f"{name}{signature.replace(parameters=shown)}").replace("~_", "").replace("Ellipsis", "...")
    text = text.replace("<class 'Union'>", "UnionType")
    text = re.sub(r"-> '(\w+)'$", r"-> \1", text)  # a class that is imported on first use
    if inspect.isclass(function):
        text = text.removesuffix(" -> None").removesuffix(" -> Self")
    start, _, rest = text.replace("datetime.timedelta", "timedelta").partition("(")
    inner, _, end = rest.rpartition(")")
    parameters = _with_option_set([_without_shared_type(part) for part in _parameters(inner)])
    text = f"{start}({', '.join(parameters)}){end}"
    if len(text) > 100:
        lines = "".join(f"    {part},\n" for part in parameters)
        text = f"{start}(\n{lines}){end}"
    return f"```py\n{text}\n```\n\n"


def _methods(kind: type) -> dict[str, str]:
    """Return the description of each public method and property of a class, by its name."""
    own = [base for base in reversed(kind.__mro__) if base is kind or base.__name__ in _INLINED]
    found = {}
    for method, function in {name: item for base in own for name, item in vars(base).items()}.items():
        if method.startswith("_"):
            continue
        if isinstance(function, property | cached_property):
            found[method] = _prose(function)
        elif inspect.isfunction(function):
            found[method] = _signature(method, function) + _prose(function)
    return found


def _class(name: str, kind: type, *, methods: bool = True, signature: bool = True, like: Iterable[type] = ()) -> str:
    """Return the section on a class. A method that one of the classes *like* has in the same form is only a link."""
    text = f"## {name}\n\n" + (_signature(name, kind) if methods and signature else "") + _prose(kind)
    own = _methods(kind) if methods else {}
    for other in like:
        same = [method for method, description in _methods(other).items() if own.get(method) == description]
        links = ", ".join(f"[`{method}`](#{other.__name__.lower()}{method})" for method in same)
        text += f"It has these methods in common with `{other.__name__}`: {links}.\n\n"
        own = {method: description for method, description in own.items() if method not in same}
    return text + "".join(f"### {name}.{method}\n\n{description}" for method, description in own.items())


def _python() -> str:
    options = [(", ".join(f"`{name}`" for name in names), f"`{kind}`") for kind, names in SHARED_OPTIONS.items()]
    sets = [(f"`**{name}`", ", ".join(f"`{one}`" for one in names)) for name, names in OPTION_SETS.items()]
    text = (
        f"# Python API\n\n{NOTE}"
        "`help(dynafast.Client)` shows the same text. The [client guide](../guide/client.md) has examples.\n\n"
        "Where a signature shows an option without a type, this table has it. "
        "The default `...` means that it may be left out.\n\n"
        + _table(("option", "type"), *options)
        + "These names stand for several keyword options, each of which may be left out:\n\n"
        + _table(("name", "options"), *sets)
        + _class("Client", dynafast.Client)
        + _class("Client.atomic", Atomic)
        + _class("SortedMap", dynafast.SortedMap, signature=False)
        + _class("AtomicSortedMap", dynafast.AtomicSortedMap, signature=False)
        + _class("BaseMap", BaseMap, signature=False)
        + _class("Counter", dynafast.Counter, signature=False)
        + _class("Lock", dynafast.Lock, signature=False)
        + _class("TypedView", dynafast.TypedView, signature=False)
        + _class("TypedAtomic", dynafast.TypedAtomic, signature=False, like=[dynafast.TypedView])
        + _class("TypedMap", dynafast.TypedMap, signature=False, like=[dynafast.TypedView, BaseMap])
        + _class(
            "TypedAtomicMap",
            dynafast.TypedAtomicMap,
            signature=False,
            like=[dynafast.TypedAtomic, BaseMap, dynafast.TypedMap],
        )
        + _class("TypedResult", dynafast.TypedResult, signature=False)
        + _class("TypedChange", dynafast.TypedChange, signature=False)
        + _class("TypedChangePage", dynafast.TypedChangePage, methods=False)
        + _class("TypedAtomicValue", dynafast.TypedAtomicValue, signature=False)
        + "## AsyncClient\n\nIt has the arguments and methods of `Client`, with `await`, `async for` and `async with`, "
        "but no `close`. Likewise, each map, counter, lock and view has a counterpart whose name begins with "
        "`Async`.\n\n"
    )
    names = [name for name in dynafast.__all__ if not re.search("Client|SortedMap|Counter|Lock$|Typed|Conflict$", name)]
    errors = [name for name in names if isinstance(getattr(dynafast, name), type(Exception))]
    errors = [name for name in errors if issubclass(getattr(dynafast, name), Exception)]
    for name in (name for name in names if name not in errors):
        item = getattr(dynafast, name)
        text += _class(name, item) if inspect.isclass(item) else f"## {name}\n\n{_signature(name, item)}{_prose(item)}"
    text += "## Errors\n\nImport these from `dynafast` or from `dynafast.errors`.\n\n"
    for name in errors:
        text += f"### {name}\n\n{_prose(getattr(dynafast, name))}"
    text += (
        _class("sessions.Sessions", sessions.Sessions).replace("-> Result", "-> Session").replace("ClientT", "Client")
    )
    for name in ("AsyncSessions", "Session", "State", "SessionEndedError"):
        text += _class(f"sessions.{name}", getattr(sessions, name), methods=name == "Session", signature=False)
    text += _class("testing.Cluster", Cluster) + _class("testing.Node", Node)
    text += _class("testing.Gateway", Gateway, methods=False)
    for function in (run_load, run_load_async):
        text += f"## testing.{function.__name__}\n\n{_signature(function.__name__, function)}{_prose(function)}"
    return text + _class("testing.LoadResult", LoadResult, signature=False)


if __name__ == "__main__":
    for file, page in pages().items():
        (FOLDER / file).write_text(page.rstrip() + "\n", encoding="utf-8")
