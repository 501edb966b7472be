"""The commands deal with whole machines. tests/docs/test_procedures.py runs them on real ones."""

import pytest

from dynafast.text.hosts import shared_address_warnings
from dynafast.web.outages import outage_warnings
from tests.cli.conftest import DEAD, MEMBER
from tests.cli.large_cluster import status_of
from tests.client.fake import LEAVE, REMOVE, WEIGHT, Fail

CHANGES = (LEAVE, REMOVE, WEIGHT)


def refusing(codes):
    return lambda item: Fail(codes[item[2]]) if item[0] in CHANGES and item[2] in codes else None


def test_status_of_96_nodes_fits_on_a_screen_and_advises_one_command_for_a_machine(node, run):
    status = status_of(12, 8, down=["m3", "m10-5"])
    for member in status["members"][:8]:
        member["warnings"] = ["the disk is full"]
    for member in status["members"]:
        member["replaceable"] = True
    node.statuses = [status]
    lines = [" ".join(line.split()) for line in run("status").out.decode().splitlines()]
    assert len(lines) <= 54
    assert lines[5:7] == ["m2 8 192.0.2.2 up 256 ~8M 8.0 GB 500 GB", "m3 8 192.0.2.3 down - - - -"]
    assert lines[13].startswith("m10 8 192.0.2.10 1 down 224")
    assert "m10-5 0a05 192.0.2.10:7416 down - - - -" in lines
    assert "m3 16 720 B not connected" in lines
    assert "get 10000 0.29 0.33 37.75" in lines
    local = "--listen <HOST:PORT> --join 192.0.2.1:7411 --trusted-network"
    assert lines[-7:] == [
        "warning: host m3 is not responding. If it is lost:",
        "dynafast serve --workers 8 --replace m3 --zone a --data <DIR> \\",
        local,
        "warning: m10-5 is not responding. If it is lost:",
        "dynafast serve --workers 8 --replace m10-5 --zone b --data <DIR> \\",
        local,
        "warning: host m1: the disk is full",
    ]
    assert run("status", "--nodes").out.partition(b"warning:")[0].count(b":741") == 96
    assert run("status", "--json").object == status


@pytest.mark.parametrize(
    ("name", "host", "options"),
    [
        ("db-0", "db-0", "--replace db-0"),
        ("db-741", "rack", "--replace db-741"),
        ("db-0", "db", "--workers 1 --replace db"),
    ],
)
def test_a_number_in_its_name_does_not_make_a_node_a_worker(name, host, options):
    [warning] = outage_warnings([MEMBER, DEAD | {"name": name, "host": host, "weight": 3}], [])
    assert f": dynafast serve {options} --weight 3 --data " in warning


@pytest.mark.parametrize(
    ("address", "access", "replaceable", "end"),
    [
        ("[::1]:1", [], True, "--join '[::1]:1'"),
        ("192.0.2.1:1", [], True, "--join 192.0.2.1:1 --trusted-network"),
        ("192.0.2.1:1", ["certs"], True, "--join 192.0.2.1:1 --certs <CERTS>"),
        ("192.0.2.1:1", ["certs", "trusted-network"], True, "--certs <CERTS> --trusted-network"),
        ("192.0.2.1:1", [], False, "dynafast remove n2 --accept-loss --at 192.0.2.1:1"),
        ("192.0.2.1:1", ["certs"], False, "--at tls://192.0.2.1:1 --ca <FILE> --token <TOKEN>"),
    ],
)
def test_advice_has_the_options_that_the_cluster_needs(address, access, replaceable, end):
    dead = DEAD | {"host": "n2", "replaceable": replaceable}
    [warning] = outage_warnings([dead, MEMBER | {"address": address}], access)
    assert warning.endswith(end)


@pytest.mark.parametrize("status", ["joining", "up"])
def test_a_joining_node_that_does_not_respond_may_have_the_wrong_address(status):
    dead = DEAD | {"host": "n2", "status": status, "address": "127.0.0.1:7411"}
    [warning] = outage_warnings([MEMBER, dead], [])
    assert ("at 127.0.0.1:7411" in warning and "--advertise" in warning) == (status == "joining")


def test_a_node_that_never_joined_is_to_be_removed():
    dead = DEAD | {"host": "n2", "status": "joining", "joined": False}
    [warning] = outage_warnings([MEMBER, dead], [])
    assert warning.endswith(f"--advertise. Otherwise remove it: dynafast remove n2 --at '{MEMBER['address']}'")


@pytest.mark.parametrize(
    ("address", "other", "count"),
    [
        ("192.0.2.1", {}, 1),
        ("[2001:db8::1]", {}, 1),
        ("db.example", {}, 1),
        ("127.0.0.2", {}, 0),
        ("[::1]", {}, 0),
        ("localhost", {}, 0),
        ("192.0.2.1", {"host": "n1"}, 0),
        ("192.0.2.1", {"alive": False}, 0),
        ("192.0.2.1", {"address": "192.0.2.11:1"}, 0),
    ],
)
def test_hosts_that_share_an_address_get_a_warning(address, other, count):
    members = [MEMBER | {"address": f"{address}:1"}, MEMBER | {"address": f"{address}:2", "host": "n2"} | other]
    assert len(list(shared_address_warnings(members))) == count


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch):
    monkeypatch.setattr("dynafast.cli.members.RETRY_PAUSES_S", (0, 0))


@pytest.mark.parametrize(
    ("words", "hosts", "down", "code"),
    [
        ("leave m2", 3, [], "too-few-hosts"),
        ("remove m2", 3, ["m2"], "too-few-hosts"),
        ("leave m2", 4, ["m2-1"], "unreachable"),
        ("weight m2 2", 4, ["m2-1"], "unreachable"),
        ("remove m2 --accept-loss", 4, ["m2-0"], "alive"),
        ("leave m2", 1, [], "unknown-node"),
    ],
)
def test_a_change_that_would_stop_halfway_changes_no_worker(node, run, words, hosts, down, code):
    node.statuses, node.rule = [status_of(hosts, 2, down=down)], refusing({"m2": "unknown-node"})
    done = run(*words.split(), "--json")
    assert (done.status, done.object["error"]["code"]) == (4, code)
    attempts = 3 if code == "unreachable" else 1
    assert [item[2] for op in CHANGES for item in node.requests(op)] == ["m2"] * attempts


@pytest.mark.parametrize(("details", "status", "requests"), [({"former": True}, 4, 1), ({}, 0, 3)])
def test_the_name_of_a_former_node_does_not_pass_to_its_host(node, run, details, status, requests):
    node.statuses = [status_of(4, 2)]
    node.rule = lambda item: Fail("unknown-node", details=details) if item[0] == WEIGHT and item[2] == "m2" else None
    assert (run("weight", "m2", "2").status, len(node.requests(WEIGHT))) == (status, requests)


def test_a_change_that_stops_halfway_says_what_was_done(node, run):
    node.statuses = [status_of(4, 2, down=["m2"])]
    node.rule = refusing({"m2": "unknown-node", "0201" * 4: "would-lose"})
    done = run("remove", "m2")
    assert done.status == 5
    assert "accepted for m2-0, but failed at m2-1" in done.err
