"""Requests reuse their memory, and are still objects like any other."""

import gc

import pytest
from dynafast._ext.request.ballot import ChangeRequest
from dynafast._ext.request.put import Put
from dynafast._ext.request.register import LoneRequest

from dynafast._ext.request.get import Get


@pytest.mark.parametrize(("one", "other"), [(Get, Put), (ChangeRequest, LoneRequest)])
def test_a_reused_object_has_its_own_class_and_is_known_to_the_garbage_collector(one, other):
    for cls in (one, other, one, type("Subclass", (one,), {}), one):
        made = [cls.__new__(cls) for _ in range(1000)]  # more than are kept
        assert {type(each) for each in made} == {cls}
        assert all(map(gc.is_tracked, made))
        assert len(set(map(id, made))) == len(made)
        del made
