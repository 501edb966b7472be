"""The client sends deletes of items by page, and singly where a node or an item needs that."""

import pytest

from dynafast.client.calls.items import Items
from dynafast.client.results import PutResult
from dynafast.errors import PeerProtocolError, WriteUncertainError
from dynafast.protocol.limits import ITEM_WRITES_MAX_COUNT, REVISION
from tests.client.fake import ERROR, OK, PUT, Fail, Node, Twist, pack
from tests.client.world import World

CART = Items(b"cart", atomic=False)
NAMES = [b"bread", b"milk", b"tea"]


def is_page(message):
    return message[0] == PUT and "more" in message[6]


def world_with(errors=None, revision=REVISION):
    """Return a world whose nodes take pages, and respond for some names with *errors*."""
    world = World(1)

    def respond(node, message):
        if not is_page(message):
            return Node.answer(node, message)
        _, id, key, value, context, write_id, options = message
        frames = []
        for index, (name, seen) in enumerate([(key.removeprefix(CART.head), context), *options["more"]]):
            if name in (errors or {}):
                frames.append(pack([ERROR, index, errors[name][0], "pretended", errors[name][1]]))
            else:
                frames.append(pack(Node.answer(node, [PUT, index, CART.head + name, value, seen, write_id, options])))
        return [OK, id, b"".join(reversed(frames))]

    for node in world.nodes.values():
        node.hello["revision"] = revision
        node.answer = lambda message, node=node: respond(node, message)
    world.put(CART.wire_key(b"first"))
    for node in world.nodes.values():
        node.seen.clear()
    return world


def remove(world, names=NAMES):
    return world.run(lambda call: call._remove(CART, [(name, b"seen") for name in names], {"overwrite": True}, None))


def kinds(outcomes):
    return [getattr(outcome, "code", type(outcome)) for outcome in outcomes]


@pytest.mark.parametrize(("revision", "sizes"), [(REVISION, [128, 128, 1]), (1, [1] * 257)])
def test_only_current_nodes_get_pages(revision, sizes):
    world = world_with(revision=revision)
    names = [b"%d" % number for number in range(2 * ITEM_WRITES_MAX_COUNT + 1)]
    assert kinds(remove(world, names)) == [PutResult] * len(names)
    assert [1 + len(put[6].get("more", ())) for put in world[0].requests(PUT)] == sizes


def test_an_item_that_fails_continues_as_a_single_put_would():
    later = 1 << 40
    errors = {b"bread": ("late", {"time": later}), b"milk": ("uncertain", {}), b"tea": ("bad-context", {})}
    world = world_with(errors)
    assert kinds(remove(world, [*NAMES, b"salt"])) == [PutResult, PutResult, "bad-context", PutResult]
    page, bread, milk = world[0].requests(PUT)
    assert [put[2] for put in (bread, milk)] == [CART.wire_key(b"bread"), CART.wire_key(b"milk")]
    assert bread[5] == milk[5] == page[5]
    assert (bread[6]["time"], bread[6].get("repeat")) == (later, None)
    assert (milk[6]["time"], milk[6].get("repeat")) == (page[6]["time"], True)


def test_an_item_behind_large_ones_is_sent_again_without_a_pause():
    world = world_with({b"tea": ("overloaded", {"retry_after_ms": 0})})
    before = world.now
    assert kinds(remove(world)) == [PutResult] * 3
    assert [is_page(put) for put in world[0].requests(PUT)] == [True, False]
    assert world.now - before < 0.01


@pytest.mark.parametrize("is_retry", [False, True])
def test_a_node_of_the_last_release_gets_the_items_of_a_page_that_it_has_refused(is_retry):
    world = world_with()
    twists = [Twist.DO_AND_CLOSE] * is_retry + [Fail("bad-request")]
    world[0].rule = lambda message: twists.pop(0) if is_page(message) else None
    assert kinds(remove(world)) == [PutResult] * 3
    puts = world[0].requests(PUT)
    assert [put[6].get("repeat", False) for put in puts if not is_page(put)] == [is_retry] * 3
    assert len({(put[5], put[6]["time"]) for put in puts}) == 1


def test_no_refusal_of_a_repeated_page_counts_as_not_done():
    world = world_with({b"milk": ("late", {"time": 1 << 40})})
    twists = [Twist.CLOSE, None, Fail("late", {"time": 1 << 40})]
    world[0].rule = lambda message: twists.pop(0) if message[0] == PUT else None
    assert list(map(type, remove(world))) == [PutResult, WriteUncertainError, PutResult]


@pytest.mark.parametrize(
    "result", [None, b"", b"\0\0\0\1\xff", pack([ERROR, 3, "late", "", {}]), pack([OK, 0, None]), b"\0\0\0\3\x85\x0b\0"]
)
def test_a_malformed_response_fails_each_item(result):
    world = world_with()
    world[0].answer = lambda message: [OK, message[1], result]
    assert list(map(type, remove(world))) == [PeerProtocolError] * 3
