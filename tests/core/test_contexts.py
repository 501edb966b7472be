"""Contexts from outside: each has a right checksum, but no node can have made it. Nothing of it may be stored."""

import struct

import pytest
import xxhash

from dynafast._ext.data.record import NEVER, open_context
from dynafast.errors import BadContextError
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.requests import CODE, W1, W2, pipe, values
from tests.core.stories import run_ms


def forged(cluster: bytes, key: bytes, entries: list[tuple[int, int, int]], names: int = 0, *, form: int = 4) -> bytes:
    """Return a context of *entries* ``(actor, counter, time)`` and some names, with its checksum."""
    body = struct.pack(">BI", form, len(entries)) + (struct.pack(">IQ", names, NEVER) if form == 4 else b"")
    body += b"".join(struct.pack(">QQQ", *entry) for entry in entries) + bytes(8 * names)
    seed = xxhash.xxh3_64_intdigest(key, seed=xxhash.xxh3_64_intdigest(b"dynafast-context" + cluster))
    return body + struct.pack(">Q", xxhash.xxh3_64_intdigest(body, seed=seed))


@pytest.mark.parametrize(
    ("entries", "names"),
    [
        ([(5, 1, 1), (4, 1, 1)], 0),  # not in order
        ([(5, 1, 1), (5, 2, 1)], 0),  # an actor twice
        ([(5, 0, 1)], 0),
        ([(5, 2**63, 1)], 0),
        ([(5, 1, 2**63)], 0),
        ([(actor, 1, 1) for actor in range(1, 1002)], 0),
        ([(5, 1, 1)], 1001),
        ([], 1),
    ],
)
@pytest.mark.parametrize("form", [2, 4])
def test_a_context_that_no_node_can_have_made_is_refused(
    entries: list[tuple[int, int, int]], names: int, form: int
) -> None:
    cluster = Cluster(3)
    client = pipe(cluster.members[0])
    assert client.ask(Op.PUT, b"k", b"precious", None, W1, {"w": 3})[0] == Op.WRITTEN
    context = forged(cluster.facts.cluster, b"k", entries, names, form=form)
    assert client.ask(Op.PUT, b"k", b"evil", context, W2, None)[CODE] == "bad-context"
    assert values(client.ask(Op.GET, b"k", {"r": 3})) == [b"precious"]


@pytest.mark.parametrize("form", [0, 1, 3, 5])
def test_a_context_of_an_unknown_format_is_refused(form: int) -> None:
    with pytest.raises(BadContextError):
        open_context(forged(bytes(16), b"k", [(5, 1, 1)], form=form), b"k", bytes(16))


def test_a_context_without_a_last_expiry_counts_as_never_expiring() -> None:
    """What it replaced may have no TTL, so the record must outlive the new value."""
    cluster = Cluster(3)
    client = pipe(cluster.members[0])
    context = forged(cluster.facts.cluster, b"k", [(5, 1, 1)], form=2)
    written = client.ask(Op.PUT, b"k", b"v", context, W1, {"w": 3, "ttl": 1000})
    assert written[0] == Op.WRITTEN
    assert struct.unpack_from(">Q", written[4], 9) == (NEVER,)


def test_a_context_from_the_far_future_does_not_make_all_puts_late() -> None:
    """A round raises the time before which puts are refused to the newest time in what it deletes."""
    cluster = Cluster(3)
    client = pipe(cluster.members[0])
    context = forged(cluster.facts.cluster, b"k", [(5, 1, 2**62)])
    assert client.ask(Op.PUT, b"k", None, context, W1, {"w": 3})[0] == Op.WRITTEN
    run_ms(cluster, 10_000)
    options = {"time": cluster.members[0].node.coordinator.time}
    assert client.ask(Op.PUT, b"other", b"v", None, W2, options)[0] == Op.WRITTEN
