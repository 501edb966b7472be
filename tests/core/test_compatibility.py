"""A node serves with release 0.6.0 and later ones, knows which members are outdated, and refuses all others."""

from dynafast.core.cluster import compatibility
from dynafast.core.connections import links
from dynafast.core.health.alarms import Alarms
from dynafast.protocol import Op
from dynafast.protocol.limits import REVISION
from tests.core.harness import Cluster, Pipe
from tests.core.stories import run_ms

REMEDY = "runs a release before 0.6.0: upgrade it to 0.6.0 first"


def greet(cluster, **fields):
    return Pipe(cluster.members[0]).hello(role="peer", node=b"12345678", name="old", generation=1, **fields)


def test_an_older_peer_is_refused_with_a_remedy():
    assert greet(Cluster(1), revision=None)[2:4] == ["version-mismatch", f"node old {REMEDY}"]


def test_a_peer_of_the_last_release_is_greeted_with_what_it_requires():
    assert Op.PROPOSE in greet(Cluster(1), revision=1)[2]["ops"]


def test_an_older_member_is_logged_once_and_named_until_it_is_upgraded(monkeypatch):
    cluster = Cluster(2)
    first, second = cluster.members
    alarms = first.node.runner.component(Alarms)
    hello = second.node._links.hello
    with monkeypatch.context() as patch:
        patch.setattr(second.node._links, "hello", lambda *given: hello(*given) | {"revision": None})
        first.node.cluster.peers[second.node.cluster.own.id].link.close()
        run_ms(cluster, 12_000)
    assert f"node n1 {REMEDY}" in alarms.sentences()
    assert [fields["peer"] for event, fields in first.events if event == "peer.incompatible"] == ["n1"]
    cluster.run_until(first.node.cluster.linked_peers, limit_ms=10_000)
    assert not any(REMEDY in sentence for sentence in alarms.sentences())


def test_clients_are_told_the_format():
    cluster = Cluster(1)
    told = Pipe(cluster.members[0]).hello()[2]
    assert (told["formats"], told["stage"], told["leads"]) == (5, 7, True)


def test_upgrade_succeeds_only_while_all_members_are_up_and_current(monkeypatch):
    cluster = Cluster(3)
    first, _, last = cluster.members
    client = cluster.client(0)

    def restart_last():
        cluster.kill(last)
        cluster.restart(last)
        cluster.settle()
        return [peer.name for peer in first.node.cluster.outdated_members()]

    with monkeypatch.context() as patch:
        patch.setattr(links, "own_release", lambda: compatibility.own_release() | {"revision": REVISION - 1})
        assert restart_last() == ["n2"]
        assert client.ask(Op.UPGRADE, "check", True)[3].startswith("n2 runs an earlier release")
    assert restart_last() == []
    assert client.ask(Op.UPGRADE, "check", True)[2] == {"stage": "enabled_5", "revision": REVISION}
    cluster.kill(last)
    assert client.ask(Op.UPGRADE, "check", True)[3] == "n2 is not responding"
