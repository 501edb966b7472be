"""The rooms of the code and who may enter which, read from the syntax trees, of ``.pyx`` files too."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
from Cython.Compiler import ExprNodes, Nodes
from Cython.Compiler.TreeFragment import parse_from_strings
from Cython.Compiler.Visitor import TreeVisitor

from tests.sources import ROOT, python_imports, python_nodes

PURE = ["errors", "protocol", "text"]
PURE_FILES = [ROOT / "dynafast/errors.py", *ROOT.glob("dynafast/protocol/**/*.py"), *ROOT.glob("dynafast/text/*.py")]
# Basic too, but not for the core.
SYSTEM = ["system", "_python"]
# These use a store.
REPLICA = [
    "outcomes",
    "full_disk",
    "reaping",
    "records",
    "pieces",
    "journal",
    "due",
    "index",
    "hints",
    "trees",
    "gc",
    "replica",
    "pages",
    "feed",
    "listing",
]
# Compiled modules below ``_ext/``, in rooms of which each may import from those before it.
NATIVE_ROOMS = {
    "": ["probes", "invariants", "xxh3", "codec", "checksum", "clock", "keys", "states", "pools", "staging"],
    "client": [
        "arguments",
        "messages",
        "ring",
        "limiter",
        "link",
        "hedging",
        "core",
        "probe",
        "exchange",
        "caller",
        "comparison",
        "changes",
    ],
    "data": [
        "record",
        "change",
        "atomic",
        "encoded",
        "values",
        "glob",
        "cache",
        "merkle",
        "placement",
        "ring",
        "seat_rows",
        *REPLICA,
    ],
    "wire": ["commands", "connection", "gate", "resp"],
    "request": sorted(path.stem for path in (ROOT / "_ext/request").glob("*.pyx")),
}
NATIVE_CORE = [f"{room}/{name}".lstrip("/") for room, names in NATIVE_ROOMS.items() for name in names]
NATIVE_HEADERS = ["recursion", "data/positions", "data/retried"]  # declarations and inline functions, without a module
NATIVE_STORAGE = [f"storage/{name}" for name in ("lookup", "pacer", "scanning", "submit", "syncer")]
NATIVE_SHELL = ["wire/reactor", "storage/readers"]
NATIVE_CLIENT = [f"client/{name}" for name in ("boottime", "dispatcher", "driver", "process")]  # they use the system
NATIVE_GATEWAY = [
    f"dynamodb/{name}" for name in ("bodies", "connections", "receipts", "runs", "shapes", "sized", "values")
]
NATIVE_LOAD = [f"load/{name}" for name in ("counts", "driver", "keys", "links", "native")]
NATIVE_SIM = ["sim/timeline", "sim/wires"]

# All that a deterministic core may know of, even for a type: what is not listed may hide a clock, a socket, a file,
# a thread or a die.
ALLOWED = frozenset(
    """
    abc array bisect collections contextlib cython dataclasses decimal dynafast enum fractions functools hashlib heapq
    ipaddress itertools math msgspec re struct typing weakref xxhash
    """.split()  # noqa: SIM905
)
ALLOWED_C = frozenset(
    """
    cpython.array cpython.buffer cpython.bytearray cpython.bytes cpython.dict cpython.float cpython.list cpython.mem
    cpython.number cpython.object cpython.ref cpython.type cpython.unicode cython libc.stdint libc.string
    """.split()  # noqa: SIM905
)
ALLOWED_HEADERS = frozenset({"Python.h"})
FORBIDDEN_NAMES = frozenset({"open", "input", "exec", "eval", "__import__", "print", "breakpoint"})


class _CythonNames(TreeVisitor):  # type: ignore[misc]
    """Collects what a Cython module imports, cimports, and which names it uses."""

    def __init__(self) -> None:
        super().__init__()
        self.imports: set[str] = set()
        self.cimports: set[str] = set()
        self.headers: set[str] = set()
        self.names: set[str] = set()

    def visit_Node(self, node: Nodes.Node) -> None:  # noqa: N802
        self.visitchildren(node)

    def visit_FromCImportStatNode(self, node: Nodes.FromCImportStatNode) -> None:  # noqa: N802
        self.cimports.add(str(node.module_name))

    def visit_CImportStatNode(self, node: Nodes.CImportStatNode) -> None:  # noqa: N802
        self.cimports.add(str(node.module_name))

    def visit_CDefExternNode(self, node: Nodes.CDefExternNode) -> None:  # noqa: N802
        if node.include_file is not None:  # "from *" includes nothing: it names what the compiler knows
            self.headers.add(str(node.include_file))
        if node.verbatim_include:
            self.headers.add(str(node.verbatim_include))
        self.visitchildren(node)

    def visit_ImportNode(self, node: ExprNodes.ImportNode) -> None:  # noqa: N802
        self.imports.add(str(node.module_name.value))
        self.visitchildren(node)

    def visit_NameNode(self, node: ExprNodes.NameNode) -> None:  # noqa: N802
        self.names.add(str(node.name))


@cache
def cython_tree(path: Path) -> Nodes.Node:
    text = re.sub(r'(?m)^include "(.+)".*', lambda found: path.with_name(found[1]).read_text(), path.read_text())
    return parse_from_strings(path.stem, text, level="module_pxd" if path.suffix == ".pxd" else None)


def cython_names(*paths: Path) -> _CythonNames:
    found = _CythonNames()
    for path in paths:
        found.visit(cython_tree(path))
    return found


def python_names(path: Path) -> set[str]:
    return {node.id for node in python_nodes(path) if isinstance(node, ast.Name)}


CORE_FILES = sorted(
    [
        *(ROOT / "dynafast" / "core").rglob("*.py"),
        ROOT / "dynafast/_ext/request/one_trip.py",
        *(ROOT / "dynafast" / "shell").glob("*.py"),  # the same in real and in virtual time
        *PURE_FILES,
        ROOT / "dynafast/storage/interface.py",
    ]
)
NATIVE_FILES = [ROOT / "_ext" / f"{name}.pyx" for name in NATIVE_CORE]


def dotted(names: list[str]) -> set[str]:
    """The full names of compiled modules."""
    return {f"dynafast._ext.{name}".replace("/", ".") for name in names}


def forbidden(modules: set[str]) -> set[str]:
    return {module for module in modules if module.split(".")[0] not in ALLOWED}


def forbidden_c(names: _CythonNames) -> set[str]:
    foreign = {name for name in names.cimports if not name.startswith("dynafast._ext.")}
    return (foreign - ALLOWED_C) | (names.headers - ALLOWED_HEADERS)


def test_every_native_module_has_a_room() -> None:
    found = {path.relative_to(ROOT / "_ext").with_suffix("").as_posix() for path in (ROOT / "_ext").rglob("*.pyx")}
    assert found == {
        *NATIVE_CORE,
        *NATIVE_STORAGE,
        *NATIVE_SHELL,
        *NATIVE_CLIENT,
        *NATIVE_GATEWAY,
        *NATIVE_LOAD,
        *NATIVE_SIM,
    }


@pytest.mark.parametrize(
    ("room", "names"),
    [("net", NATIVE_SHELL), ("storage", NATIVE_STORAGE), ("client", NATIVE_CLIENT), ("load", NATIVE_LOAD)],
)
def test_only_its_own_room_knows_a_native_module_of_the_system(room: str, names: list[str]) -> None:
    native = dotted(names)
    for path in (ROOT / "dynafast").rglob("*.py"):
        assert path.is_relative_to(ROOT / "dynafast" / room) or native.isdisjoint(python_imports(path)), path
    for path in NATIVE_FILES:
        assert native.isdisjoint(cython_names(path).cimports), path


def test_the_native_half_of_the_gateway_serves_the_gateway_alone() -> None:
    for path in (ROOT / "dynafast").rglob("*.py"):
        assert path.is_relative_to(ROOT / "dynafast/dynamodb") or dotted(NATIVE_GATEWAY).isdisjoint(
            python_imports(path)
        )


def test_compiled_code_imports_from_no_higher_layer():
    """Stubs count too. Those of the event loop's modules may name the store's classes."""
    importing = re.compile(r"^\s*(?:from|c?import) (dynafast[\w.]*)", re.MULTILINE)
    for path in (ROOT / "_ext").rglob("*.p[yx]*"):
        if path.suffix != ".pyc" and path.is_file():
            allowed = {"base", "native", "native.sim", "storage.interface", *["storage"] * (path.suffix == ".pyi")}
            assert set(map(room, importing.findall(path.read_text()))) <= allowed, path


def test_no_native_core_knows_the_native_half_of_the_simulator() -> None:
    native = dotted(NATIVE_SIM)
    for path in NATIVE_FILES:
        assert native.isdisjoint(cython_names(path).cimports), path


@pytest.mark.parametrize("path", CORE_FILES, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_core_knows_no_clock_socket_file_thread_or_die(path: Path) -> None:
    assert forbidden(set(python_imports(path))) == set()
    assert python_names(path) & FORBIDDEN_NAMES == set()


@pytest.mark.parametrize("path", NATIVE_FILES, ids=lambda path: path.name)
def test_native_core_knows_no_clock_socket_file_thread_or_die(path: Path) -> None:
    header = path.with_suffix(".pxd")
    names = cython_names(path, *[header] * header.exists())
    assert forbidden(names.imports) == set()
    assert forbidden_c(names) == set()
    assert names.names & FORBIDDEN_NAMES == set()


@pytest.mark.parametrize("name", NATIVE_SIM)
def test_the_native_half_of_the_simulator_knows_no_core(name: str) -> None:
    """It is given its dice, and knows no more of the world than a checksum for the trace."""
    names = cython_names(ROOT / "_ext" / f"{name}.pyx")
    assert forbidden(names.imports) <= {"zlib"}
    assert forbidden_c(names) == set()
    ours = {used for used in names.imports | names.cimports if used.startswith("dynafast")}
    assert ours <= {"dynafast._ext.sim.timeline"}


def test_the_syntax_tree_of_cython_shows_what_is_forbidden(tmp_path: Path) -> None:
    """The check itself can fail: a module that hides a clock, a file, a die and C functions is seen."""
    bad = tmp_path / "bad.pyx"
    bad.write_text(
        "import time, ctypes\nfrom libc.stdio cimport printf\nfrom _random import Random\n"
        "cdef extern from '<time.h>':\n    long clock()\ncdef extern from *:\n    '#include <pthread.h>'\n"
        "def f():\n    import random\n    return open('x')\n"
    )
    names = cython_names(bad)
    assert forbidden(names.imports) == {"time", "ctypes", "_random", "random"}
    assert {"libc.stdio", "<time.h>", "#include <pthread.h>"} <= forbidden_c(names)
    assert "open" in names.names


MODULES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path
    for path in sorted((ROOT / "dynafast").rglob("*.py"))
}
# Each may import from those before it.
CORE_ROOMS = [
    *("cluster", "background", "settings", "membership", "health", "connections", "gc", "repair", "requests"),
    *("feed", "transfer", "copies", "admin", "limits", "redis"),
]


def modules_used(module: str) -> set[str]:
    """The modules of ours that a module imports, not the packages around them."""
    return {name for name in python_imports(MODULES[module]) if name in MODULES} - {module}


def test_modules_import_each_other_in_no_circle() -> None:
    """Whatever is left after all that import nothing left are taken away, again and again, is in a circle."""
    left = {module: modules_used(module) for module in MODULES}
    while free := [module for module, used in left.items() if not used & left.keys()]:
        for module in free:
            del left[module]
    assert left == {}


def test_no_import_is_for_type_checkers_alone() -> None:
    """But those of `AsyncClient`, counters and locks, which are loaded when they are first used."""
    names = {path for path in MODULES.values() if "TYPE_CHECKING" in python_names(path)}
    makers = {f"client/{part}{name}" for part in ("", "atomic/", "typed/") for name in ("aio.py", "blocking.py")}
    assert names == {ROOT / "dynafast" / name for name in ("__init__.py", *makers)}


@pytest.mark.parametrize("module", [name for name in MODULES if name.startswith("dynafast.core.")])
def test_rooms_of_the_core_import_downwards_only(module: str) -> None:
    def level(name: str) -> int:
        room = name.split(".")[2]
        return CORE_ROOMS.index(room) if room in CORE_ROOMS else len(CORE_ROOMS)  # the node, above all of them

    assert {used for used in modules_used(module) if ".core." in used and level(used) > level(module)} == set()


# Room -> rooms it may import from. Rooms lie lower to higher; nothing looks up.
ROOMS = {
    "base": [],
    "native": ["base"],
    "storage.interface": ["base"],
    "core": ["base", "native", "storage.interface"],
    "storage": ["base", "native", "storage.interface"],
    "config": ["base"],
    "scripts": ["base", "native", "core"],
    "shell": ["base", "native", "core", "storage.interface"],
    "net": ["base", "native", "core", "scripts", "security", "shell", "storage", "storage.interface", "config"],
    "native.sim": [],
    "sim": ["base", "native", "native.sim", "client", "core", "dynamodb", "shell", "storage", "storage.interface"],
    "security": ["base", "native"],
    "client": ["base", "native", "security"],
    "sessions": ["base", "native", "client"],
    "load": ["base", "native", "client", "security"],
    "testing": ["base", "client", "security", "load"],
    "http": ["base", "client", "security"],
    "web": ["base", "client", "security", "http"],
    "dynamodb": ["base", "native", "client", "security", "http"],
    "copies": ["base", "native", "client", "security", "dynamodb"],
    "copies.redis": ["base", "native", "client", "copies", "core"],
    "cli": ["base", "config", "client", "security", "testing", "net", "sim", "web", "dynamodb", "http", "copies.redis"],
    "demo": ["base", "client", "load", "testing", "cli"],
}
ROOMS["sim"] += ["copies", "sessions"]
ROOMS["cli"] += ["copies", "load"]


def room(module: str) -> str:
    parts = module.split(".")[1:]
    if not parts or parts[0] in (*PURE, *SYSTEM) or parts[:2] in (["_ext", "clock"], ["_ext", "keys"]):
        return "base"
    if parts[0] == "_ext":
        return "native.sim" if parts[1:2] == ["sim"] else "native"
    if ".".join(parts[:2]) in ("storage.interface", "copies.redis"):
        return ".".join(parts[:2])
    if parts[0] == "__main__":
        return "cli"
    return parts[0] if parts[0] in ROOMS else "client"  # public names of the package itself


@pytest.mark.parametrize("path", sorted((ROOT / "dynafast").rglob("*.py")), ids=lambda path: path.stem)
def test_imports_go_down_only(path: Path) -> None:
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
    if module == "dynafast.__init__":
        return  # the public names: may import every room that a user sees
    here = room(module.removesuffix(".__init__"))
    used = {room(name) for name in python_imports(path) if name.startswith("dynafast.")}
    assert used <= {here, *ROOMS[here]}, f"{module} ({here}) may not import {used - {here, *ROOMS[here]}}"


@pytest.mark.parametrize("name", NATIVE_CORE)
def test_native_modules_import_only_base_and_each_other_downwards(name: str) -> None:
    base = {module for module, path in MODULES.items() if path in PURE_FILES}
    store = {"dynafast.storage.interface", "dynafast._ext.codec"}
    path = ROOT / "_ext" / f"{name}.pyx"
    names = cython_names(path, *[header for header in [path.with_suffix(".pxd")] if header.exists()])
    allowed = base | store if name.removeprefix("data/") in REPLICA else base
    if name.startswith("request/"):
        allowed = allowed | {"dynafast._ext.request"}  # for the rules that are in Python
    if name == "request/coordinator":
        allowed |= {"dynafast._ext.request.activity"}  # for a subclass that its header does not declare
    assert {used for used in names.imports if used.startswith("dynafast")} <= allowed
    rooms = list(NATIVE_ROOMS)
    own = rooms.index(name.rpartition("/")[0])
    below = dotted([module for module in NATIVE_CORE if rooms.index(module.rpartition("/")[0]) <= own])
    assert {used for used in names.cimports if used.startswith("dynafast")} <= below | dotted(NATIVE_HEADERS)


def test_public_import_and_blocking_client_stay_light() -> None:
    """Names in the client's rooms that would load a heavy package at import."""
    heavy = {"trio", "anyio", "structlog", "rocksdict", "click", "rich", "ssl", "cryptography", "jwt"}
    for path in [ROOT / "dynafast/__init__.py", *(ROOT / "dynafast/client").rglob("*.py")]:
        if path.stem in ("streams", "on_asyncio", "on_trio", "task_transport"):  # only tasks need them
            continue
        top = {module.split(".")[0] for module in python_imports(path)}
        assert top & heavy == set(), path


@pytest.mark.parametrize("module", [name for name in MODULES if name.startswith("dynafast.dynamodb")])
def test_only_the_driver_of_the_dynamodb_gateway_knows_the_inside_of_the_client(module: str) -> None:
    inner = {name for name in python_imports(MODULES[module]) if name.startswith(("dynafast.client", "dynafast._ext"))}
    assert module == "dynafast.dynamodb.driver" or all(name.startswith("dynafast._ext.dynamodb") for name in inner)


def test_tests_share_code_only_through_helper_modules():
    importing = re.compile(r"^\s*(from|import) tests\b.*\btest_", re.MULTILINE)
    assert [path for path in (ROOT / "tests").rglob("*.py") if importing.search(path.read_text())] == []


def test_only_public_modules_lie_at_the_top_of_the_package():
    assert {path.stem for path in (ROOT / "dynafast").glob("[!_]*.py")} == {"celery", "config", "errors", "tracing"}
