"""A node serves with release 0.5.0 and later ones, knows which members are outdated, and refuses all others."""

import pytest

from dynafast.core.cluster import compatibility
from dynafast.core.connections import links
from dynafast.core.health.alarms import Alarms
from dynafast.protocol import Op
from tests.core.harness import Cluster, Pipe
from tests.core.stories import run_ms

BEFORE_0_5_0 = [op.value for op in Op if op is not Op.PROPOSE]


def greet(cluster, **fields):
    return Pipe(cluster.members[0]).hello(role="peer", node=b"12345678", name="old", generation=1, **fields)


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"ops": None}, "node old runs a release before 0.5.0: upgrade it to 0.5.0 first"),
        ({"ops": BEFORE_0_5_0, "stage": 7}, "node old runs a release before 0.5.0: upgrade it to 0.5.0 first"),
        ({"stage": 0}, "run dynafast upgrade while all nodes have release 0.5.0"),
        ({"stage": 6}, "Or stop all nodes"),
    ],
)
def test_an_older_peer_is_refused_with_a_remedy(fields, remedy):
    refusal = greet(Cluster(1), **fields)
    assert refusal[2] == "version-mismatch"
    assert remedy in refusal[3]


def test_an_older_member_is_logged_once_and_named_until_it_is_upgraded(monkeypatch):
    cluster = Cluster(2)
    first, second = cluster.members
    alarms = first.node.runner.component(Alarms)
    hello = second.node._links.hello
    with monkeypatch.context() as patch:
        patch.setattr(second.node._links, "hello", lambda *given: hello(*given) | {"ops": BEFORE_0_5_0})
        first.node.cluster.peers[second.node.cluster.own.id].link.close()
        run_ms(cluster, 12_000)
    assert "node n1 runs a release before 0.5.0: upgrade it to 0.5.0 first" in alarms.sentences()
    assert [fields["peer"] for event, fields in first.events if event == "peer.incompatible"] == ["n1"]
    cluster.run_until(first.node.cluster.linked_peers, limit_ms=10_000)
    assert not any("0.5.0" in sentence for sentence in alarms.sentences())


def test_only_clients_are_told_the_stage():
    cluster = Cluster(2)
    node, other = (member.node for member in cluster.members)
    assert "stage" not in greet(cluster, stage=7, revision=None)[2]
    assert "stage" not in node._links.hello_to(other.cluster.own.id)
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
        patch.setattr(links, "own_release", lambda: compatibility.own_release() | {"revision": None})
        assert restart_last() == ["n2"]
        assert client.ask(Op.UPGRADE, "check", True)[3].startswith("n2 runs an earlier release")
    assert restart_last() == []
    assert client.ask(Op.UPGRADE, "check", True)[2] == {"stage": "enabled_5"}
    cluster.kill(last)
    assert client.ask(Op.UPGRADE, "check", True)[3] == "n2 is not responding"
