"""The settings of the cluster reach every member, survive restarts, and stay bounded. Revocations are among them."""

import pytest

from dynafast import config
from dynafast.core.node import Node
from dynafast.core.settings.revocations import TOO_MANY, Revocations
from dynafast.core.settings.sections import Section
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.errors import StoreError
from dynafast.protocol import Op
from dynafast.protocol.access import NOBODY, Level
from dynafast.protocol.limits import CLEARED_MAX_COUNT, REVOKED_MAX_COUNT, SETTINGS_MAX_COUNT
from dynafast.protocol.messages import SettingRow
from dynafast.storage.memory import MemoryStore
from tests.core.access import Issued, code, made
from tests.core.harness import MS, Cluster, Pipe


def settings(member):
    return member.node.runner.component(ClusterSettings)


def colors(member):
    return dict(settings(member).values("colors"))


def change(cluster, number, changes):
    """Change a section that only tests know, and return the response."""
    settings(cluster.members[number]).define("colors", check=lambda name, value: None, changed=lambda changes: None)
    return cluster.client(number).ask(Op.SETTINGS, "colors", [list(pair) for pair in changes.items()])


def run_for(cluster, ms):
    until_ns = cluster.now_ns + ms * MS
    cluster.run_until(lambda: cluster.now_ns >= until_ns)


def with_token(member):
    pipe = Pipe(member)
    pipe.connection.caller = NOBODY
    return pipe, pipe.hello(token="app")


def guarded():
    return Cluster(3, keys=Issued(trusted=True, app=made(Level.WRITE, id="a1")))


def test_a_confirmed_change_survives_a_power_cut_of_all():
    cluster = Cluster(3)
    assert change(cluster, 0, {b"a": b"red", b"b": b"blue"})[2] == {"lacking": {}, "existed": []}
    assert change(cluster, 1, {b"b": None, b"c": None})[2] == {"lacking": {}, "existed": [b"b"]}
    for member in cluster.members:
        cluster.crash(member)
    for member in cluster.members:
        cluster.restart(member)
        assert colors(member) == {b"a": b"red"}


def test_a_member_that_has_not_synced_a_change_is_named():
    cluster = Cluster(3)
    cluster.members[2].syncing = False
    assert change(cluster, 0, {b"a": b"red"})[2]["lacking"] == {"n2": "does not respond"}


def test_a_full_disk_is_named_and_the_change_counts_there_and_is_written_later(monkeypatch):
    def refuse(batch):
        raise StoreError("no space")

    cluster = Cluster(3)
    full = cluster.members[2]
    with monkeypatch.context() as patch:
        patch.setattr(full.store, "write", refuse)
        assert change(cluster, 0, {b"a": b"red"})[2]["lacking"] == {"n2": "cannot write to its disk"}
        assert colors(full) == {b"a": b"red"}
    run_for(cluster, 1000)
    cluster.crash(full)
    cluster.restart(full)
    assert colors(full) == {b"a": b"red"}


def test_a_member_of_the_last_release_is_named_and_sent_nothing():
    cluster = Cluster(2)
    near, far = cluster.members
    near.node.cluster.peers[far.node.cluster.own.id].is_current = False
    settings(far).hear = lambda peer, digest: None
    assert change(cluster, 0, {b"a": b"red"})[2]["lacking"] == {"n1": "runs release 0.6.0"}
    assert colors(far) == {}


@pytest.mark.parametrize("is_new", [False, True], ids=["was-down", "joins"])
def test_a_node_that_missed_a_change_has_it_before_it_serves(is_new, monkeypatch):
    cluster = Cluster(3)
    for value in (b"red", b"blue"):
        late = cluster.members[-1]
        if not is_new:
            cluster.kill(late)
        assert change(cluster, 0, {b"a": value})[2]["lacking"] == ({} if is_new else {"n2": "does not respond"})
        with monkeypatch.context() as patch:
            patch.setattr(ClusterSettings, "_take_fetched", lambda self, peer, digest, *_: self._fetching.clear())
            if is_new:
                late = cluster.add(value.decode())
            else:
                cluster.restart(late)
            run_for(cluster, 3000)
            assert late.node.coordinator.starting
        cluster.run_until(lambda late=late: not late.node.coordinator.starting, limit_ms=1000)
        assert colors(late) == {b"a": value}
        cluster.settle()


def test_the_later_change_of_a_split_wins_and_none_is_lost():
    cluster = Cluster(3)
    alone, *others = cluster.members
    ways = [way for other in others for way in ((alone, other), (other, alone))]
    for way in ways:
        cluster.hold(*way)
    assert list(change(cluster, 1, {b"a": b"first", b"b": b"first", b"c": b"first"})[2]["lacking"]) == ["n0"]
    assert list(change(cluster, 0, {b"a": b"second", b"b": None, b"d": b"second"})[2]["lacking"]) != []
    for way in ways:
        cluster.release(*way)
    expected = {b"a": b"second", b"c": b"first", b"d": b"second"}
    cluster.run_until(lambda: all(colors(member) == expected for member in cluster.members), limit_ms=2000)


@pytest.mark.parametrize("delay_ms", [0, 1100], ids=["prompt", "late"])
def test_a_change_wins_over_one_from_a_clock_that_was_ahead(delay_ms, monkeypatch):
    cluster = Cluster(2)
    settings(cluster.members[1])._section("colors").merge([SettingRow(b"a", 2**62, b"red")])
    fetch, until_ns = ClusterSettings._fetch_from_more, cluster.now_ns + delay_ms * MS

    def fetch_later(self, fetched):
        return cluster.now_ns >= until_ns and (yield from fetch(self, fetched))

    monkeypatch.setattr(ClusterSettings, "_fetch_from_more", fetch_later)
    assert change(cluster, 0, {b"a": b"blue"})[2]["lacking"] == {}
    assert [colors(member) for member in cluster.members] == [{b"a": b"blue"}] * 2


def test_idle_nodes_exchange_no_settings(monkeypatch):
    cluster = Cluster(3)
    change(cluster, 0, {b"a": b"red"})
    run_for(cluster, 500)
    monkeypatch.setattr(ClusterSettings, "_fetch_request", lambda self: pytest.fail("an idle node fetches"))
    run_for(cluster, 3000)
    assert len({settings(member).digest for member in cluster.members}) == 1


def test_a_change_beyond_a_bound_changes_nothing():
    cluster = Cluster(2)
    full = {b"%d" % number: b"red" for number in range(SETTINGS_MAX_COUNT)}
    assert code(change(cluster, 0, full)) == "done"
    for more in ({b"new": b"red"}, {b"1": None, bytes(1025): b"red"}, {b"1": bytes(513)}):
        assert code(change(cluster, 1, {b"0": b"blue"} | more)) == "too-large"
    assert [colors(member) for member in cluster.members] == [full] * 2
    assert code(change(cluster, 1, {b"0": None, b"new": bytes(512)})) == "done"


def test_a_forgotten_tombstone_does_not_bring_its_value_back():
    store, current, stale, new = MemoryStore(), Section("colors"), Section("colors"), Section("colors")
    for section in (current, stale):
        section.merge([SettingRow(b"kept", 1, b"red"), SettingRow(b"cleared", 2, b"red")])
    current.merge([SettingRow(b"cleared", 3, None)])
    current.write(store)
    current.merge(SettingRow(b"%d" % stamp, stamp, None) for stamp in range(4, 4 + CLEARED_MAX_COUNT))
    current.write(store)
    assert len(current.whole().rows) == 1 + CLEARED_MAX_COUNT // 2
    current.merge_whole(stale.whole())
    current.merge(stale.whole().rows)
    stale.merge_whole(current.whole())
    new.merge_whole(current.whole())
    for section in (current, stale, new, Section.load_all(store)["colors"]):
        assert (section.values, section.digest) == ({b"kept": b"red"}, current.digest)


def test_a_confirmed_revocation_has_ended_the_rights_of_open_connections():
    cluster = guarded()
    pipes = [with_token(member)[0] for member in cluster.members]
    assert cluster.client(0).ask(Op.SETTINGS, "revoked", [[b"b2", b""]])[2]["lacking"] == {}
    assert [code(pipe.ask(Op.PING)) for pipe in pipes] == ["done"] * 3
    assert cluster.client(0).ask(Op.SETTINGS, "revoked", [[b"a1", b""]])[2]["lacking"] == {}
    assert [code(pipe.ask(Op.PING)) for pipe in pipes] == ["unauthenticated"] * 3
    assert [code(with_token(member)[1]) for member in cluster.members] == ["unauthenticated"] * 3


def test_a_revocation_in_the_file_of_one_node_reaches_all():
    cluster = guarded()
    cluster.members[1].node.runner.component(Revocations).spread(["a1", "", "# a note"])
    run_for(cluster, 500)
    assert [code(with_token(member)[1]) for member in cluster.members] == ["unauthenticated"] * 3


def test_a_file_with_too_many_revocations_is_reported():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    cluster.members[0].node.runner.component(Revocations).spread(f"{id:x}" for id in range(REVOKED_MAX_COUNT + 1))
    assert cluster.client(0).ask(Op.STATUS, None)[2]["members"][0]["warnings"] == [TOO_MANY]


@pytest.mark.parametrize(
    ("section", "row"), [("revoked", [b"a1", None]), ("revoked", [b"no id", b""]), ("unknown", [b"a1", b""])]
)
def test_a_client_cannot_take_back_a_revocation_or_set_nonsense(section, row):
    assert code(Cluster(1, replicas=1, r=1, w=1).client(0).ask(Op.SETTINGS, section, [row])) == "bad-request"


def start_with(monkeypatch, **flags):
    """Give the nodes that start from now on these options of ``serve``."""
    sources = config.load({"data": "data", **flags}, environ={}).sources
    shown = {name: {"value": setting.value, "source": setting.source} for name, setting in sources.items()}
    monkeypatch.setattr("tests.core.harness.Node", lambda **given: Node(**given | {"settings": shown}))


@pytest.mark.parametrize(
    ("usual", "odd", "warning"),
    [
        ({"feed": "24h"}, {}, "has no --feed"),
        ({"feed": "24h"}, {"feed": "30m"}, "has a shorter --feed"),
        ({}, {"durability": "interval"}, "--durability interval"),
        ({"certs": "n"}, {"certs": "n", "trusted_network": True}, "requires no token"),
        ({"redis": "127.0.0.1:1", "redis_key_by_key": True}, {"resp": "127.0.0.1:1"}, "no --redis-key-by-key"),
        ({"feed": "24h"}, {"feed": "1d", "memory": 64}, None),
        ({"redis": "127.0.0.1:1", "redis_key_by_key": True}, {}, None),
    ],
)
def test_status_names_the_node_whose_option_takes_something_from_the_cluster(usual, odd, warning, monkeypatch):
    def warned_after_restart(flags):
        start_with(monkeypatch, **flags)
        cluster.kill(cluster.members[2])
        cluster.restart(cluster.members[2])
        run_for(cluster, 1000)
        members = cluster.client(0).ask(Op.STATUS, None)[2]["members"]
        return [(row["name"], warning in text) for row in members for text in row["warnings"]]

    start_with(monkeypatch, **usual)
    cluster = Cluster(3)
    assert warned_after_restart(odd) == ([("n2", True)] if warning else [])
    assert warned_after_restart(usual) == []
