"""Commands take several addresses, and drop none silently."""

import click
import pytest

from dynafast.cli import clusters
from dynafast.cli.main import cli
from dynafast.config import load
from tests.cli.conftest import StatusNode
from tests.client.server import Server
from tests.cluster.addresses import down as down

NODES = ("127.0.0.1:1", "127.0.0.1:2", "[::1]:3")


def commands_by_path(group=cli, path=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield (*path, name), command
        if isinstance(command, click.Group):
            yield from commands_by_path(command, (*path, name))


def parsed(command, *words):
    return command.make_context(command.name, list(words), resilient_parsing=True).params


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(clusters, "STRAGGLER_S", 30)


def test_every_option_for_several_addresses_keeps_them_all(monkeypatch):
    options = [
        (one, option) for _, one in commands_by_path() for option in one.params if "HOST:PORT" in (option.metavar or "")
    ]
    options = [(command, option) for command, option in options if option.multiple]
    assert {"at", "to", "join"} == {option.name for _, option in options}
    for command, option in options:
        flag = option.opts[0]
        found = parsed(command, flag, ",".join(NODES[:2]), flag, NODES[2])[option.name]
        if option.name == "join":
            assert tuple(map(str, load({"data": "data", "join": found}, environ={}).node.join)) == NODES
        else:
            assert found == NODES, command.name
            with monkeypatch.context() as patch:
                patch.setenv(f"DYNAFAST_{option.name.upper()}", ", ".join(NODES))
                # These two work without a cluster too, so they touch only one that is named.
                expected = () if command.name in ("bench", "revoke") else NODES
                assert parsed(command)[option.name] == expected, command.name


def test_every_other_option_of_every_command_is_refused_if_it_has_two_values(run):
    tried = 0
    for path, command in commands_by_path():
        for option in command.params:
            if (
                isinstance(option, click.Option)
                and not option.multiple
                and (option.secondary_opts or not option.is_flag)
            ):
                first = option.opts[0]
                twice = [first, *option.secondary_opts] if option.is_flag else [first, "1", f"{option.opts[-1]}=2"]
                done = run(*path, *twice, "--help")
                assert (done.status, "is given 2 times" in done.err) == (2, True), (path, first)
                tried += 1
    assert tried > 200


def test_the_same_value_twice_and_values_that_look_like_options_pass(run, node):
    assert run("put", "--ttl", "1h", "--json", "--ttl=1h", "--json", "--", "--ttl", "--ttl").status == 0
    assert run("get", "--", "--ttl").out == b"--ttl"


@pytest.mark.parametrize("words", ["status", "ring key", "check", "plan join", "weight n1 1 --wait"])
def test_a_command_that_asks_one_node_says_which_it_has_skipped(run, node, down, words):
    done = run(*words.split(), "--at", down, "--at", node.address)
    assert (done.status, done.err.count(f"{down} does not respond")) == (0, 1), done.err
    done = run(*words.split(), "--at", f"{node.address},{down}")
    assert (done.status, down in done.err) == (0, False)


def test_any_address_that_responds_serves_keys(run, node, down):
    assert run("put", "key", "value", "--at", f"{node.address},{down}").status == 0
    assert run("get", "key", "--at", f"{down},{node.address}").out == b"value"


@pytest.mark.parametrize("wrong", ["", ",", "no-port", "tls://127.0.0.1:1", "user:secret,more@127.0.0.1:1"])
def test_a_bad_address_is_refused_unless_a_later_one_overrides_it(run, node, wrong):
    done = run("status", "--at", node.address, "--at", wrong, "--json")
    assert (done.status, done.object["error"]["code"], "secret" in done.err) == (2, "usage", False)
    done = run("status", "--at", wrong, "--at", node.address)
    assert (done.status, "secret" in done.err) == (0, False)


@pytest.fixture
def other(node):
    """A node of another cluster."""
    server = Server()
    (address,) = server.addresses
    found = server.nodes[address] = StatusNode(address, server.store)
    found.cluster = bytes(len(node.cluster))
    with server:
        yield found


def test_a_list_with_two_clusters_is_refused(run, node, other, monkeypatch):
    monkeypatch.setenv("DYNAFAST_AT", f"{node.address} {other.address}")
    for options in ([], ["--at", f"{node.address},{other.address}"]):
        done = run("put", "key", "value", *options)
        assert (done.status, "different clusters" in done.err) == (4, True)


def test_the_last_address_names_the_cluster(run, node, other):
    other.peers = [other.address, node.address]  # even if another cluster has a member there
    both = "--at", other.address, "--at", node.address
    done = run("put", "key", "value", *both)
    assert (done.status, f"{other.address} is left out" in done.err) == (0, True)
    assert [run("get", "key", "--at", one.address).status for one in (node, other)] == [0, 1]
    assert run("status", "--json", *both).object["node"] == "n1"


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_while_it_is_down_the_cluster_that_lists_it_serves(run, node, other, down, host):
    node.peers = [node.address, down]
    options = "--at", node.address, "--at", other.address, "--at", down.replace("127.0.0.1", host)
    assert run("put", "key", "value", *options).status == 0
    assert [run("get", "key", "--at", one.address).status for one in (node, other)] == [0, 1]
    other.peers = [other.address, down]
    assert "different clusters" in run("put", "key", "value", *options).err


def test_a_former_members_address_names_its_cluster_unless_another_has_it_now(run, node, other, down):
    node.statuses = [node.statuses[0] | {"former_addresses": [down, other.address]}]

    def written_to(key, last):
        assert run("put", key, "value", "--at", node.address, "--at", other.address, "--at", last).status == 0
        return [one for one in (node, other) if run("get", key, "--at", one.address).status == 0]

    assert written_to("a", down) == [node]
    assert written_to("b", other.address) == [other]
    other.peers = [other.address, down]
    assert written_to("c", down) == [other]


@pytest.mark.parametrize("words", ["get key", "delete key", "leave n1", "demote --yes", "mirror --to 127.0.0.1:1"])
def test_if_none_lists_it_the_command_is_refused(run, node, down, words):
    run("put", "key", "value")
    done = run(*words.split(), "--at", node.address, "--at", down, "--timeout", "2")
    assert (done.status, f"the last --at, {down}, does not respond" in done.err) == (6, True)
