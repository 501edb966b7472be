"""What dead and removed members cost the others: a new node's readiness, settled homes, and gossip."""

from dataclasses import replace

import pytest

from dynafast.core.health.hint_reports import NEVER_NS, HintReports
from dynafast.core.membership.gossip import Gossip
from dynafast.core.requests.home_handover import Tenure
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.protocol import Status, messages
from dynafast.text.wording import streaming_text
from tests.core.harness import MS, Cluster


def wait(cluster, seconds):
    until_ns = cluster.now_ns + seconds * 1000 * MS
    cluster.run_until(lambda: cluster.now_ns >= until_ns)


def test_a_new_node_is_ready_beside_a_dead_owner_and_gets_its_seats_later():
    cluster = Cluster(4)
    cluster.kill(dead := cluster.members[-1])
    new = cluster.add("new").node
    wait(cluster, 2)
    assert not new.serves  # the owner may only be restarting
    cluster.run_until(lambda: new.serves)
    assert "waiting for n3 to return" in streaming_text(new.runner.component(TransferReceiver).metrics())
    seats = len(new.cluster.own_seats())
    cluster.restart(dead)
    cluster.run_until(lambda: not new.runner.component(TransferReceiver).metrics()["moving"])
    assert len(new.cluster.own_seats()) > seats


@pytest.mark.parametrize(("dead_count", "is_ready"), [(3, True), (4, False)])
def test_a_new_node_must_reach_half_of_the_members(dead_count, is_ready):
    cluster = Cluster(5, partitions=32)
    first, *later = cluster.members[-dead_count:]
    cluster.kill(first)
    new = cluster.add("new").node
    wait(cluster, 2)
    for member in later:
        cluster.kill(member)
    wait(cluster, 5)
    assert new.cluster.own_seats()
    assert new.serves == is_ready


def test_a_replacement_without_any_seat_is_not_ready():
    cluster = Cluster(3)
    survivor, removed, dead = cluster.members
    cluster.kill(removed)
    cluster.kill(dead)
    survivor.node.cluster.learn([replace(removed.node.cluster.own, status=Status.REMOVED)])
    new = cluster.add("new").node
    wait(cluster, 5)
    assert new.runner.component(TransferReceiver).metrics()["streaming"]["waits_for"] == [dead.name]
    assert not new.serves


def test_a_restart_leaves_only_the_partitions_of_a_dead_member_unsettled():
    cluster = Cluster(5)
    *live, dead = cluster.members
    cluster.kill(dead)
    cluster.kill(live[0])
    cluster.restart(live[0])
    wait(cluster, 6)
    for partition, seats in enumerate(dead.node.cluster.view.own):
        tenure = max(member.node.coordinator.homes.tenures[partition] for member in live)
        assert tenure == (Tenure.NEW if seats else Tenure.SETTLED)


def test_which_heartbeats_rule_out_hints():
    cluster = Cluster(3)
    node = cluster.members[0].node
    one, two = node.cluster.linked_peers()

    def is_clear(*responses):
        reports = HintReports(node.cluster, node.runner)
        for peer, response in responses:
            cluster.step()
            reports.hear(peer, messages.Ping().decode_response(response), cluster.now_ns)
        return reports.clear_ns() != NEVER_NS

    none, ours = {"settled": True}, {"hinted": [node.cluster.own.id]}
    assert not is_clear((one, none))
    for harmless in none, {"hinted": []}, {"hinted": [one.id]}:
        assert is_clear((one, none), (two, harmless))
    for doubtful in ours, {"hinted": [b"departed"]}, {"settled": False}, {"hinted": [[]]}:
        assert not is_clear((two, none), (two, doubtful), (one, none))
    passed_on = (one, ours), (two, none), (one, none), (one, none)
    assert not is_clear(*passed_on)
    assert is_clear(*passed_on, (two, none))


def removed_stranger(member):
    return replace(member.node.cluster.own, id=b"departed", name="gone", seats=b"", status=Status.REMOVED)


def test_a_known_removal_is_never_sent_again(monkeypatch):
    cluster, responses, receive = Cluster(3), [], Gossip.receive
    cluster.members[0].node.cluster.learn([removed_stranger(cluster.members[0])])
    wait(cluster, 3)

    def recorded(gossip, message):
        responses.append(receive(gossip, message))
        return responses[-1]

    monkeypatch.setattr(Gossip, "receive", recorded)
    wait(cluster, 3)
    assert {response.get("same") for response in responses} == {True}
    cluster.kill(cluster.members[1])
    cluster.restart(cluster.members[1])
    wait(cluster, 3)
    sent = [response["entries"] for response in responses if "entries" in response]
    assert sent
    assert not any(entry["name"] == "gone" for entries in sent for entry in entries)


@pytest.mark.parametrize("unknown_keys", [(), ("hash", "removed")])
def test_idle_gossip_finds_a_removal_also_at_a_peer_without_hashes(unknown_keys, monkeypatch):
    cluster, receive = Cluster(2), Gossip.receive

    def filtered(gossip, message):
        return receive(gossip, {key: value for key, value in message.items() if key not in unknown_keys})

    monkeypatch.setattr(Gossip, "receive", filtered)
    wait(cluster, 3)
    ours, theirs = (member.node.cluster.membership for member in cluster.members)
    removed = removed_stranger(cluster.members[0])
    ours.merge([replace(removed, status=Status.LEFT)])
    theirs.merge([removed])
    cluster.run_until(lambda: ours.removals() == [removed.id], limit_ms=2000)
