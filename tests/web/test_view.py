"""What is shown of a cluster follows from what its nodes tell."""

from typing import Any

import pytest

from dynafast.core.health.refusals import TOO_MUCH_WORK
from dynafast.text.wording import CERTIFICATE_WARNING
from dynafast.web.metrics import histogram, render
from dynafast.web.sentences import sentences
from dynafast.web.view import Ring, State

CLUSTER = {"r": 2, "w": 2, "quorum_hosts": 3, "warnings": ["there are fewer zones than replicas"]}
NAMES = ["n1", "n2", "n3"]
MEMBER = {"address": "127.0.0.1:1", "status": "up", "keys": 1, "bytes": 2, "seats": 3, "warnings": []}
MEMBER |= {"replaceable": True}
IDLE = {"answered": {}, "errors": {}, "budget": {"waiting_bytes": 0, "wait_ms": 0, "in_flight": 0}}
MEMBERS = [MEMBER | {"name": name, "host": name} for name in NAMES]


def state(**told: dict[str, Any]) -> State:
    """The nodes of *told* respond, with these metrics."""
    usual = {"members": MEMBERS, "requests": IDLE, "refused": {"count": 0, "age_s": None}, **serving(2, 2)}
    answers = {name: {"node": name, **usual, **metrics} for name, metrics in told.items()}
    return State(CLUSTER, MEMBERS, answers, Ring("1", [["n1", "n2", "n3"], ["n2", "n3", "n1"]]))


@pytest.mark.parametrize(
    ("up", "problem"), [(["n1", "n2"], None), (["n1"], "a quorum needs 2 hosts, but only 1 can be reached")]
)
def test_a_cluster_is_ready_while_a_quorum_answers(up: list[str], problem: str | None) -> None:
    assert state(**{name: {} for name in up}).problem() == problem


def serving(ordinary, atomic):
    counts = {"ordinary": ordinary, "atomic": atomic}
    return {"available_partitions": {kind: {"read": count, "write": count} for kind, count in counts.items()}}


def test_a_cluster_that_serves_only_some_keys_says_so_and_stays_in_its_load_balancer():
    partly = state(n1=serving(2, 1), n2=serving(2, 1))
    assert partly.problem() == "ordinary keys 100% readable, 100% writable; atomic keys 50% readable, 50% writable"
    assert partly.is_ready()
    text = render(partly, "")[0].decode()
    assert "dynafast_ready 0.0" in text
    assert 'dynafast_keys_available_ratio{kind="atomic",operation="write"} 0.5' in text


def test_one_node_that_is_cut_off_is_no_outage_but_all_of_them_are():
    assert state(n1=serving(0, 0), n2=serving(2, 2), n3=serving(2, 2)).problem() is None
    assert not state(n1=serving(0, 0), n2=serving(0, 0), n3=serving(0, 0)).is_ready()


def test_a_slow_node_is_named_even_if_it_misses_the_scrape():
    members = [member | {"slow": member["name"] == "n3"} for member in MEMBERS]
    text = render(state(n1={"members": members}), "")[0].decode()
    assert 'dynafast_slow{node="n3"} 1.0' in text
    assert 'dynafast_slow{node="n1"} 0.0' in text


def test_the_regions_are_shown_while_only_some_nodes_know_a_new_one():
    rows = [
        {"name": name, "hosts": 1, "reached": 1, "ready": True, "lag_seconds": 0.5} for name in ("eu", "us", "asia")
    ]
    own = {"cluster": {"region": "eu"}}
    shown = state(n1={"regions": rows[:2], **own}, n2={"regions": rows, **own}, n3={}).shown("")
    assert [row["name"] for row in shown["regions"]] == ["eu", "us", "asia"]


def test_the_ring_is_sent_once() -> None:
    assert state(n1={}).shown("")["holders"] == [["n1", "n2", "n3"], ["n2", "n3", "n1"]]
    assert state(n1={}).shown("1")["holders"] is None


def test_ranges_of_a_node_are_summed_up_to_the_powers_of_two() -> None:
    found = dict(histogram([1, 1, 0, 0, 1, 1]))  # below 2**13 ns; then four ranges up to 2**14 ns, and one above
    assert (found["8.192e-06"], found["1.6384e-05"], found["3.2768e-05"], found["+Inf"]) == (1, 3, 4, 4)


def test_sentences_say_what_waits_for_what_the_most_urgent_first() -> None:
    hint = {"target": "n3", "count": 2, "bytes": 5, "reason": "not connected"}
    transfer = {"partition": 1, "from": "n2", "progress": 5, "waiting": None}
    streaming = {"bytes": 2_000_000, "bytes_left": 6_000_000, "bytes_per_second": 500_000, "seconds_left": 12}
    told = {
        "n1": {"hints": [hint], "damaged": 1, "moving": 1, "transfers": [transfer], "streaming": streaming},
        "n2": {"hints": [hint], "differ": [1, 2], "tombstones": {"waiting": 1500, "reason": "n3 is down"}},
    }
    full, local = state(**told), "--data <DIR> --listen <HOST:PORT> --join 127.0.0.1:1"
    assert [(row["level"], row["text"]) for row in sentences(MEMBERS, full.told, CLUSTER)] == [
        ("bad", f"n3 is not responding. If it is lost: dynafast serve --replace n3 {local}"),
        ("bad", "n1 has 1 corrupt record, to be repaired from other replicas."),
        ("wait", "4 writes for n3 wait at n1 and n2 (not connected)."),
        ("wait", "1 partition is on the way to n1."),
        ("wait", "Streaming to n1: 2.0 MB of about 8.0 MB received, 500 kB/s, 12 s left."),
        ("wait", "In 2 partitions a replica differed from that of n2, and is being repaired."),
        ("wait", "At least 1,500 deleted keys cannot be garbage collected yet (n3 is down)."),
        ("note", "there are fewer zones than replicas"),
    ]


def test_no_replacement_is_advised_for_a_node_that_only_the_dashboard_misses():
    members = [{name: value for name, value in member.items() if name != "replaceable"} for member in MEMBERS]
    first = sentences(members, state(n1={}, n2={}).told, CLUSTER)[0]
    assert first == {"level": "bad", "text": "n3 is not responding. The other nodes do not consider it down."}


def test_overload_has_metrics_of_its_own_and_is_no_warning_for_the_general_alert():
    members = [member | {"warnings": [TOO_MUCH_WORK, "the disk is full"]} for member in MEMBERS]
    requests = IDLE | {"errors": {"overloaded": 7}, "budget": {"waiting_bytes": 900, "wait_ms": 250.0, "in_flight": 64}}
    counters = {"refused": {"count": 5, "age_s": 0}, "log_lines_lost": 3, "connections_closed": {"handshakes": 2}}
    busy = state(n1={"members": members, "requests": requests, **counters})
    lines = render(busy, "")[0].decode().splitlines()
    assert [line for line in lines if line.startswith("dynafast_requests_")] == [
        'dynafast_requests_in_flight{node="n1"} 64.0',
        'dynafast_requests_waiting_bytes{node="n1"} 900.0',
        'dynafast_requests_waiting_seconds{node="n1"} 0.25',
    ]
    assert {
        'dynafast_request_errors_total{code="overloaded",node="n1"} 7.0',
        'dynafast_warnings{node="n1"} 1.0',
        'dynafast_log_lines_lost_total{node="n1"} 3.0',
        'dynafast_connections_closed_total{limit="handshakes",node="n1"} 2.0',
    } <= set(lines)
    assert [node["refused"] for node in busy.shown("")["nodes"]] == [5, 0, 0]


@pytest.mark.parametrize(("end", "left_s", "warnings"), [("expires within 2 days", 90_000, 0), ("has expired", -5, 1)])
def test_a_coming_expiry_has_a_metric_of_its_own_and_is_no_warning_for_the_general_alert(end, left_s, warnings):
    members = [member | {"warnings": [f"{CERTIFICATE_WARNING} {end}"]} for member in MEMBERS]
    told = state(n1={"members": members, "certificate": {"expires_s": left_s}}, n2={})
    lines = render(told, "")[0].decode().splitlines()
    assert [line for line in lines if line.startswith("dynafast_certificate")] == [
        f'dynafast_certificate_expiry_seconds{{node="n1"}} {left_s:.1f}'
    ]
    assert f'dynafast_warnings{{node="n1"}} {warnings:.1f}' in lines
