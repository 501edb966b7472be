"""`Client` and `AsyncClient` have the same methods, with the same options and the same documentation."""

import inspect

import pytest

from dynafast import AsyncAtomicSortedMap, AsyncClient, AsyncSortedMap, AtomicSortedMap, Client, SortedMap

METHODS = sorted({name for kind in (Client, AsyncClient) for name in vars(kind) if not name.startswith("_")})
OF_ONE = {"close"}  # an AsyncClient closes at the end of its ``async with``


@pytest.mark.parametrize("name", [name for name in METHODS if name not in OF_ONE])
def test_both_clients_have_the_same_method(name: str) -> None:
    blocking, asynchronous = getattr(Client, name), getattr(AsyncClient, name)
    assert inspect.getdoc(blocking) == inspect.getdoc(asynchronous)
    assert inspect.signature(blocking).parameters == inspect.signature(asynchronous).parameters


@pytest.mark.parametrize("kinds", [(SortedMap, AsyncSortedMap), (AtomicSortedMap, AsyncAtomicSortedMap)])
def test_the_maps_of_both_clients_have_the_same_methods(kinds: tuple[type, type]) -> None:
    blocking, asynchronous = (
        {name: inspect.signature(getattr(kind, name)).parameters for name in dir(kind) if not name.startswith("_")}
        for kind in kinds
    )
    assert blocking == asynchronous
