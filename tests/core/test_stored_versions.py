"""Versions of the formats 2 to 4, which converted stores still hold, meet today's writes."""

from functools import reduce

from hypothesis import given, settings
from hypothesis import strategies as st

from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.stories import holders, okey

KEY = b"key"
STORED_KINDS = ["stored put", "stored overwrite"]


def written(kind, actor, stamp):
    """Return a record with one write, whose value is its actor. Only today's versions have a name for their floor."""
    id = bytes([actor]) * 16
    marks = {
        "stored put": (0, 0, 0),
        "stored overwrite": (stamp, stamp, 0),
        "put": (stamp, 0, 0, 0),
        "overwrite": (stamp, stamp, 0, name_of(id)),
    }[kind]
    return Record([(actor, 1, stamp)], [(actor, 1, stamp, id, bytes([actor]), (), 0, marks)])


def concurrent_writes(kinds):
    """Draw the kinds of some writes that do not know of each other, each with another stamp."""
    writes = st.tuples(st.sampled_from(kinds), st.integers(1, 50))
    return st.lists(writes, min_size=1, max_size=6, unique_by=lambda write: write[1])


@given(concurrent_writes([*STORED_KINDS, "put", "overwrite"]), st.randoms())
def test_the_last_overwrite_of_any_format_wins_in_every_order(writes, rng):
    records = [written(kind, actor, stamp) for actor, (kind, stamp) in enumerate(writes, 1)]
    merged = reduce(Record.merge, records)
    rng.shuffle(records)
    assert reduce(Record.merge, records).encode() == merged.encode()
    floor = max((stamp for kind, stamp in writes if kind.endswith("overwrite")), default=0)
    survivors = {bytes([actor]) for actor, (_, stamp) in enumerate(writes, 1) if stamp >= floor}
    assert {row[4] for row in Record.decode(merged.encode()).shown_at(0)} == survivors


@settings(max_examples=40, deadline=None)
@given(concurrent_writes(STORED_KINDS), st.sampled_from(["update", "overwrite"]), st.booleans(), st.randoms())
def test_no_stored_version_comes_back_after_a_write_has_replaced_it(writes, kind, deletes, rng):
    cluster = Cluster(3, partitions=1)
    client, replicas = cluster.client(0), [member.node.cluster.replica for member in holders(cluster, KEY)]
    began = cluster.members[0].node.coordinator.time - 1000
    records = [written(kind, actor, began + stamp) for actor, (kind, stamp) in enumerate(writes, 1)]
    for record in records:
        rng.choice(replicas).merge(okey(KEY), record)
    context = client.ask(Op.GET, KEY, {"r": 3})[3] if kind == "update" else None
    options = {"w": 3, "overwrite": kind == "overwrite", "time": cluster.members[0].node.coordinator.time}
    assert client.ask(Op.PUT, KEY, None if deletes else b"new", context, b"n" * 16, options)[0] == Op.WRITTEN
    for record in records:
        rng.choice(replicas).merge(okey(KEY), record)
    assert [row[4] for row in client.ask(Op.GET, KEY, {"r": 3})[2]] == ([] if deletes else [b"new"])
