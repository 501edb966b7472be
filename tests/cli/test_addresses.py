"""Commands take several addresses, and drop none silently."""

import socket

import click
import pytest

from dynafast.cli.main import cli
from dynafast.config import load
from tests.client.server import Server

NODES = ("127.0.0.1:1", "127.0.0.1:2", "[::1]:3")


def commands(group=cli):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield from commands(command) if isinstance(command, click.Group) else [command]


def parsed(command, *words):
    return command.make_context(command.name, list(words), resilient_parsing=True).params


@pytest.fixture
def down():
    """An address that refuses connections."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{closed.getsockname()[1]}"


def test_every_option_for_addresses_keeps_them_all_or_warns(capsys, monkeypatch):
    options = [(one, option) for one in commands() for option in one.params if "HOST:PORT" in (option.metavar or "")]
    assert {"at", "to", "join", "listen", "advertise"} <= {option.name for _, option in options}
    for command, option in options:
        flag = option.opts[0]
        found = parsed(command, flag, ",".join(NODES[:2]), flag, NODES[2])[option.name]
        if option.name == "join":
            assert tuple(map(str, load({"data": "data", "join": found}, environ={}).node.join)) == NODES
        elif option.name in ("at", "to"):
            assert found == NODES, command.name
            with monkeypatch.context() as patch:
                patch.setenv(option.envvar, ", ".join(NODES))
                assert parsed(command)[option.name] == NODES, command.name
        else:
            assert str(found) == NODES[2]
            assert f"{flag} takes one address" in capsys.readouterr().err


@pytest.mark.parametrize("words", ["status", "ring key", "check", "plan join", "weight n1 1 --wait"])
def test_a_command_that_asks_one_node_says_which_it_has_skipped(run, node, down, words):
    done = run(*words.split(), "--at", down, "--at", node.address)
    assert (done.status, done.err.count(f"{down} does not respond")) == (0, 1), done.err
    done = run(*words.split(), "--at", f"{node.address},{down}")
    assert (done.status, down in done.err) == (0, False)


def test_any_address_that_responds_serves_keys(run, node, down):
    assert run("put", "key", "value", "--at", node.address, "--at", down).status == 0
    assert run("get", "key", "--at", f"{down},{node.address}").out == b"value"


@pytest.mark.parametrize("wrong", ["", ",", "no-port", "tls://127.0.0.1:1", "user:secret,more@127.0.0.1:1"])
def test_a_bad_address_is_refused_beside_a_good_one(run, node, wrong):
    done = run("status", "--at", wrong, "--at", node.address, "--json")
    assert (done.status, done.object["error"]["code"], "secret" in done.err) == (2, "usage", False)


def test_addresses_of_two_clusters_are_refused(run, node):
    with Server() as other:
        other.nodes[other.addresses[0]].cluster = bytes(len(node.cluster))
        done = run("put", "key", "value", "--at", node.address, "--at", other.addresses[0])
    assert (done.status, "different clusters" in done.err) == (4, True)
