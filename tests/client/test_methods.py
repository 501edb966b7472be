"""The blocking client is generated from the asynchronous one, and is up to date."""

import ast
import inspect
import runpy
from pathlib import Path

import pytest

from dynafast import (
    AsyncAtomicSortedMap,
    AsyncClient,
    AsyncCounter,
    AsyncLock,
    AsyncSortedMap,
    AtomicSortedMap,
    Client,
    Counter,
    Lock,
    SortedMap,
)
from dynafast.client.atomic import AsyncAtomic, Atomic

ROOT = Path(__file__).parents[2]
GENERATOR = runpy.run_path(str(ROOT / "packaging/unasync.py"))
HEADER, unasync, GENERATED = GENERATOR["HEADER"], GENERATOR["unasync"], GENERATOR["modules"]()
PAIRS = [
    (Client, AsyncClient),
    (Atomic, AsyncAtomic),
    (Counter, AsyncCounter),
    (Lock, AsyncLock),
    (SortedMap, AsyncSortedMap),
    (AtomicSortedMap, AsyncAtomicSortedMap),
]


def meaning(source: str) -> tuple[set[tuple[str | None, str]], list[str]]:
    """Return the imports of a module and its other statements, without what the formatter may change."""
    body = ast.parse(source).body
    imports = {(node.module, ast.dump(name)) for node in body if type(node) is ast.ImportFrom for name in node.names}
    return imports, [ast.unparse(node) for node in body if type(node) is not ast.ImportFrom]


@pytest.mark.parametrize("path", GENERATED, ids=lambda path: path.parent.name)
def test_a_generated_module_is_up_to_date(path: Path) -> None:
    assert path.read_text().startswith(HEADER)
    assert meaning(path.read_text()) == meaning(GENERATED[path]), "edit aio.py, not blocking.py, and run: make client"


def test_every_blocking_module_has_a_source() -> None:
    assert set((ROOT / "dynafast/client").rglob("blocking.py")) == GENERATED.keys()


def test_only_code_is_rewritten() -> None:
    source = '''"""Module."""
async def f(m: AsyncMap) -> AsyncIterator[str]:
    """Do not await an AsyncMap."""
    for x in await m.read("async with"):  # await
        yield x
    async for x in async_entries(m):
        yield x
        await m.aio_done()
'''
    blocking = '''def f(m: Map) -> Iterator[str]:
    """Do not await an AsyncMap."""
    yield from m.read("async with")
    for x in entries(m):
        yield x
        m.aio_done()
'''
    assert unasync(source.replace("  # await", "")) == HEADER + blocking
    assert "  # await\n" in unasync(source)


@pytest.mark.parametrize("kinds", PAIRS, ids=lambda kinds: kinds[0].__name__)
def test_both_clients_have_the_same_documented_methods(kinds: tuple[type, type]) -> None:
    blocking, asynchronous = (
        {
            name: (list(inspect.signature(method).parameters), inspect.getdoc(method))
            for name, method in inspect.getmembers(kind, inspect.isfunction)
            if not name.startswith("_") and name != "close"  # an AsyncClient closes at the end of its ``async with``
        }
        for kind in kinds
    )
    assert blocking == asynchronous
    assert all(doc for _, doc in blocking.values())
