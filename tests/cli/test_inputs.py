"""Variables, paths and token files as people write them are used, or named in a warning."""

import pickle
import re
from pathlib import Path

import jwt
import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

import dynafast
from dynafast.cli.variables import known_names, near_misses
from dynafast.config import load
from dynafast.security.authority import Authority
from dynafast.security.tokens import read_token, renewable_token
from tests.sources import ROOT


@pytest.fixture
def home(tmp_path, monkeypatch):
    """An empty home directory, and another directory to work in."""
    for name in ("home", "work"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path / "work")
    for name in ("AT", "CA", "TOKEN"):
        monkeypatch.delenv(f"DYNAFAST_{name}", raising=False)
    return tmp_path / "home"


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("DYNAFAST_REPLICA", "REPLICAS"),
        ("DYNAFAST_DATA_DIR", "DATA"),
        ("DYNAFAST_FEED-SIZE", "FEED_SIZE"),
        ("DYNAFAST_ZONES", "ZONE"),
        ("DYNAFAST_TOKEN_FILE", "TOKEN"),
        ("dynafast_at", "AT"),
        ("DYNAFAST__AT", "AT"),
        ("DYNAFST_JOIN", "JOIN"),
    ],
)
def test_a_misspelt_variable_is_named(given, meant):
    assert list(near_misses({given: "1"})) == [f"{given} is ignored: did you mean DYNAFAST_{meant}?"]


def test_other_variables_are_not():
    of_kubernetes = ["PORT", "SERVICE_HOST", "SERVICE_PORT", "PORT_7411_TCP", "WEB_PORT", "REDIS_SERVICE_HOST"]
    others = ["BUILD_CACHE", "DEBUG", "TEST_RELAY", "SESSION_PREFIX", "VERSION", "IMAGE"]
    names = [f"DYNAFAST_{name}" for name in (*known_names(), *of_kubernetes, *others)]
    assert list(near_misses(dict.fromkeys([*names, "DYNAMO_HOST", "DYNATRACE_TOKEN", "HOST"], "1"))) == []
    assert list(near_misses({"DYNAFAST_REPLICA": ""})) == []


def test_every_variable_of_the_commands_is_known():
    text = "".join(path.read_text() for path in (ROOT / "dynafast/cli").rglob("*.py") if path.stem != "variables")
    assert set(re.findall(r"\bDYNAFAST_([A-Z_]+)", text)) <= set(known_names())


def test_a_command_warns_of_a_variable_and_still_runs(node, run, monkeypatch):
    monkeypatch.setenv("DYNAFAST_TOKN", "secret")
    done = run("put", "k", "v")
    assert (done.status, done.out) == (0, b"")
    assert done.err == "dynafast: warning: DYNAFAST_TOKN is ignored: did you mean DYNAFAST_TOKEN?\n"


def test_a_tilde_is_the_home_directory_in_every_source(home):
    (home / "node.toml").write_text('data = "~/data"\n')
    settings = load({}, environ={"DYNAFAST_CONFIG": "~/node.toml", "DYNAFAST_CERTS": "~/certs"})
    assert (settings.node.data, settings.node.certs) == (home / "data", home / "certs")
    assert settings.sources["data"].value == str(home / "data")
    assert load({"data": "~/other"}, environ={}).node.data == home / "other"
    assert load({"data": "~no-such-user"}, environ={}).node.data == Path("~no-such-user")


def test_a_directory_that_is_called_tilde_does_not_change_that(home):
    Path("~/data").mkdir(parents=True)
    assert load({"data": "~/data"}, environ={}).node.data == home / "data"
    assert load({"data": "./~/data"}, environ={}).node.data == Path("~/data")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_token_file_may_have_a_byte_order_mark(home, encoding):
    (home / "token").write_text("a.b.c\r\n", encoding=encoding)
    assert read_token("@~/token") == renewable_token("@~/token")() == "a.b.c"


def test_files_in_utf_16_are_refused_with_the_remedy(home):
    (home / "token").write_text("a.b.c\r\n", encoding="utf-16")
    (home / "node.toml").write_text('data = "d"\r\n', encoding="utf-16")
    with pytest.raises(dynafast.ConfigError, match="save it as UTF-8"):
        renewable_token("@~/token")
    with pytest.raises(dynafast.ConfigError, match="save it as UTF-8"):
        load({}, environ={}, file=home / "node.toml")


# A client connects only when it is used, so these reach no address.


@pytest.mark.parametrize("kind", [dynafast.Client, dynafast.AsyncClient])
def test_a_client_takes_commas_the_variable_or_the_default(home, monkeypatch, kind):
    assert kind()._core.seeds == ("127.0.0.1:7411",)
    monkeypatch.setenv("DYNAFAST_AT", "127.0.0.1:1, [::1]:2")
    assert kind()._core.seeds == ("127.0.0.1:1", "[::1]:2")
    assert kind(["127.0.0.1:3,127.0.0.1:4", "127.0.0.1:5"])._core.seeds == ("127.0.0.1:3", "127.0.0.1:4", "127.0.0.1:5")
    monkeypatch.setenv("DYNAFAST_AT", "db")
    with pytest.raises(dynafast.ConfigError, match="DYNAFAST_AT must be HOST:PORT"):
        kind()


def test_only_a_client_without_addresses_takes_credentials_from_variables(home, monkeypatch):
    Authority.create(home / "ca")
    (home / "token").write_text("a.b.c\n")
    for name, value in {"AT": "tls://127.0.0.1:1", "CA": "~/ca/authority.crt", "TOKEN": "@~/token"}.items():
        monkeypatch.setenv(f"DYNAFAST_{name}", value)
    assert pickle.loads(pickle.dumps(dynafast.Client()))._core.token() == "a.b.c"
    assert dynafast.Client(token="other")._core.token == "other"
    assert dynafast.Client("127.0.0.1:1")._core.token is None


def test_a_client_without_addresses_reaches_the_node_of_the_variable(node):
    with dynafast.Client() as client:
        client.put("k", "v")
        assert client.get("k").value == b"v"


def grants_access(directory):
    certificate = x509.load_pem_x509_certificate((directory / "node.crt").read_bytes())
    return (
        ExtendedKeyUsageOID.CLIENT_AUTH in certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    )


def test_a_renewed_certificate_has_no_more_rights(home, run):
    authority = Authority.create(home / "ca")
    directory = home / "ca/nodes/web"

    def certs(*words):
        done = run("certs", *words, "--from", "~/ca")
        assert done.status == 0, done.err
        return done

    certs("node", "web", "--web")
    certs("token", "web", "--may", "read")
    certs("revoke", "web")
    directory.rename(home / "deployed")
    renewal = certs("node", "web")
    assert (renewal.out.decode(), "--no-web" in renewal.err) == (f"{directory}\n", True)
    assert not grants_access(directory)
    assert not grants_access(authority.node("web"))
    certs("node", "web", "--no-web")
    assert grants_access(directory)
    for _ in range(2):
        assert certs("node", "n1").err == ""
        assert grants_access(home / "ca/nodes/n1")


def test_a_renewed_token_with_more_rights_is_issued_with_a_warning(home, run):
    Authority.create(home / "ca")

    def warns(*words):
        done = run("certs", "token", "shop", *words, "--days", "90m", "--from", "~/ca")
        claims = jwt.decode(done.out.strip(), options={"verify_signature": False})
        assert claims["exp"] - claims["iat"] == 5400
        return "more rights" in done.err

    assert not warns("--may", "write", "--prefix", "cart/")
    assert not warns("--may", "read", "--prefix", "cart/ada")
    assert warns("--may", "read")
    assert warns("--may", "write")
    assert not warns("--may", "write")
