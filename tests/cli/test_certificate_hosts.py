"""A web server's certificate has no host of a node, since Redis clients could not tell the two apart."""

import json
import shlex

import pytest

from dynafast.cli.main import Exit, main
from dynafast.errors import ConfigError
from dynafast.security.authority import Authority


@pytest.fixture
def authority(tmp_path):
    return Authority.create(tmp_path / "ca")


def forget_hosts(authority):
    """Leave the list of issued certificates as release 0.6.0 has written it."""
    path = authority.folder / "issued"
    rows = [json.loads(line) for line in path.read_text().splitlines()]
    for row in rows:
        del row["hosts"]
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


@pytest.mark.parametrize("is_web_first", [False, True])
@pytest.mark.parametrize(
    ("first", "second"),
    [("10.0.0.1", "10.0.0.1"), ("DB.example", "db.Example"), ("2001:db8::1", "[2001:db8:0::1]"), ("a.example", "one")],
)
def test_a_web_server_and_a_node_share_no_host(authority, first, second, is_web_first):
    authority.node("one", [first], serves_web=is_web_first).rename(authority.folder.with_name("deployed"))
    with pytest.raises(ConfigError, match="one has a certificate for"):
        authority.node("two", ["b.example", second], serves_web=not is_web_first)
    assert not (authority.folder / "nodes/two").exists()

    authority.node("two", ["b.example"], serves_web=not is_web_first)
    authority.node("three", [second], serves_web=is_web_first)
    assert [row["name"] for row in authority.issued()] == ["one", "two", "three"]


def test_a_node_s_name_becomes_a_web_server_s_after_the_command_that_the_error_gives(authority, capsys):
    authority.node("n1", ["10.0.0.1"])
    issue = ["certs", "node", "n1", "--web", "--from", str(authority.folder)]
    assert main(issue) == Exit.USAGE
    assert main(shlex.split(capsys.readouterr().err.partition("run: dynafast ")[2])) == 0
    assert main(issue) == 0


def test_a_web_certificate_that_a_node_got_by_mistake_can_be_replaced(authority):
    authority.node("n1", ["10.0.0.1"], serves_web=True)
    authority.node("n1", serves_web=False)
    assert not authority.last_was_for_web("n1")


def test_a_shared_host_of_the_last_release_stops_only_the_renewal_of_the_web_server(authority, monkeypatch):
    with monkeypatch.context() as last_release:
        last_release.setattr(Authority, "_check_hosts", lambda *_: None)
        authority.node("n1", ["10.0.0.1"])
        authority.node("web", ["10.0.0.1"], serves_web=True)
    forget_hosts(authority)
    with pytest.raises(ConfigError, match=r"node n1 has a certificate for 10\.0\.0\.1"):
        authority.node("web")
    authority.node("n1")
    authority.node("web", ["web.example"])


def test_the_hosts_of_a_retired_ca_are_free(authority):
    authority.node("web", ["10.0.0.1"], serves_web=True)
    authority.rotate()
    authority.node("web", ["10.0.0.2"])
    with pytest.raises(ConfigError, match="web server web has"):
        authority.node("n1", ["10.0.0.1"])
    authority.finish_rotation()
    authority.node("n1", ["10.0.0.1"])
