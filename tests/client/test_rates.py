"""A rate refuses single calls, and slows bulk calls down."""

import pytest

from dynafast.client.calls.items import Items
from dynafast.errors import ThrottledError
from dynafast.protocol import Op
from tests.client.fake import OK, Fail, Node
from tests.client.world import World

PAUSE_S = 20


@pytest.fixture
def world():
    """One node without items, which refuses ranges for a while."""
    world = World(1)
    node = world[0]
    refusal = Fail("throttled", {"retry_after_ms": PAUSE_S * 1000})
    until = world.now + PAUSE_S
    node.rule = lambda item: refusal if item[0] == Op.RANGE and world.now < until else None
    node.answer = lambda item: [OK, item[1], [[], None, 1000, 2]] if item[0] == Op.RANGE else Node.answer(node, item)
    return world


def test_a_rate_refuses_the_first_page_of_a_range(world):
    with pytest.raises(ThrottledError):
        world.run(lambda call: call.range_page(Items(b"tenant/cart", atomic=True), None))


def test_the_search_for_tables_waits_for_a_rate(world):
    """An export ends with it, just when its scan has used the rate up."""
    began = world.now
    assert world.run(lambda call: call.catalog_page(b"tenant/", None)) == ([], None)
    assert world.now - began >= PAUSE_S
