"""Errors cross process boundaries (multiprocessing, concurrent.futures, celery) whole."""

import copy
import inspect
import pickle
from collections.abc import Callable
from typing import Any

import pytest

from dynafast import errors
from dynafast.errors import BulkError, ConflictError, DecodeError, DynafastError, RefusedError, RequestError

CLASSES = [each for each in vars(errors).values() if inspect.isclass(each) and issubclass(each, DynafastError)]
COPIES = [lambda error: pickle.loads(pickle.dumps(error)), copy.copy, copy.deepcopy]


def example(kind: type[DynafastError]) -> DynafastError:
    if issubclass(kind, ConflictError):
        return kind([b"one", b"two", b"three"])
    if issubclass(kind, BulkError):
        return kind({b"cart": example(RefusedError)}, tried_all=False)
    if issubclass(kind, errors.IncompleteChangeError):
        return kind({"n3": "does not respond"})
    if issubclass(kind, DecodeError):
        return kind("no JSON", "cart/ada", "milk")
    if issubclass(kind, RequestError):
        return kind("too few", {"needed": 2, "reached": [b"n1"]}, code="some-code")
    return kind("what went wrong")


@pytest.mark.parametrize("duplicate", COPIES, ids=["pickle", "copy", "deepcopy"])
@pytest.mark.parametrize("kind", CLASSES)
def test_copy_of_an_error_says_the_same(kind: type[DynafastError], duplicate: Callable[[Any], Any]) -> None:
    error = example(kind)
    error.add_note("seen in worker 3")
    twin = duplicate(error)
    assert type(twin) is kind
    assert (str(twin), repr(twin.args), repr(vars(twin))) == (str(error), repr(error.args), repr(vars(error)))


@pytest.mark.parametrize("duplicate", COPIES, ids=["pickle", "copy", "deepcopy"])
def test_copy_of_a_conflict_has_its_values(duplicate: Callable[[Any], Any]) -> None:
    twin = duplicate(ConflictError([b"milk", b"bread"]))
    assert twin.values == [b"milk", b"bread"]
    assert str(twin).startswith("2 versions (siblings)")


def test_copy_of_a_request_error_has_its_code() -> None:
    twin = pickle.loads(pickle.dumps(RefusedError("no", {"node": "n1"}, code="name-taken")))
    assert (twin.code, twin.details) == ("name-taken", {"node": "n1"})
