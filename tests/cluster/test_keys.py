"""Nodes with keys: who gets in, who does not, and certificates that change while the cluster serves."""

import os
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
from cryptography import x509

from dynafast import AccessDeniedError, Client, ConfigError, DynafastError
from dynafast.protocol import Op
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, NODE_CERTIFICATE, NODE_KEY, Authority
from dynafast.testing import COMMAND, Cluster, ClusterError, Node
from tests.cluster.load import Load, eventually, free_address
from tests.cluster.wire import Wire

RESP = ("--resp", "127.0.0.1:0")


@pytest.fixture(scope="module", params=["reactor", "streams"])
def three(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with Cluster(3, keys=True, options=[*RESP, "--sockets", request.param]) as cluster:
        with cluster.client() as client:
            for key in (b"user:1", b"user:2", b"other"):
                client.put(key, b"value of " + key)
                client.atomic.put(key, b"atomic " + key)
        yield cluster


def redis_client(cluster: Cluster, token: str | None, *, database: int = 1, node: int = 0) -> redis.Redis[bytes]:
    who = "" if token is None else f"app:{token}@"
    ca = str(cluster.authority.folder / AUTHORITY)
    return redis.Redis.from_url(f"rediss://{who}{cluster.nodes[node].resp}/{database}", ssl_ca_certs=ca)


def outcome(function: Callable[..., Any], *args: Any, **options: Any) -> str:
    """Return the code of the error that a call raises, or "done"."""
    try:
        function(*args, **options)
    except DynafastError as error:
        return getattr(error, "code", type(error).__name__)
    except redis.exceptions.NoPermissionError:
        return "forbidden"
    except redis.AuthenticationError:
        return "unauthenticated"
    except redis.ResponseError as error:
        return str(error)
    return "done"


def test_each_level_allows_what_it_says(three: Cluster) -> None:
    allowed = {Level.READ: 3, Level.WRITE: 6, Level.ADMIN: 8}
    for level, count in allowed.items():
        with three.client(token=three.authority.token("app", level)) as client:
            found = [
                outcome(client.get, b"other"),
                outcome(client.atomic.get, b"other"),
                outcome(lambda: [*client.scan(), client.status(), client.ring()]),
                outcome(client.put, b"new", b"value", overwrite=True),
                outcome(client.atomic.increment, b"counter"),
                outcome(client.update, b"new", lambda old: b"newer"),
                outcome(client.check),
                outcome(client.weight, "n1", 1),
            ]
        assert found == ["done"] * count + ["forbidden"] * (8 - count), level


def test_a_prefix_bounds_keys_and_scans(three: Cluster) -> None:
    token = three.authority.token("app", Level.WRITE, prefix="user:")
    with three.client(token=token) as client:
        assert client.get(b"user:1").value == b"value of user:1"
        assert client.atomic.get(b"user:1").value == b"atomic user:1"
        client.put(b"user:3", b"new", overwrite=True)
        client.delete(b"user:3")
        for call in (
            lambda: client.get(b"other"),
            lambda: client.get(b"user"),
            lambda: client.put(b"users", b"x"),
            lambda: client.atomic.get(b"other"),
            lambda: client.atomic.put(b"other", b"x"),
            lambda: list(client.scan(prefix=b"other")),
        ):
            assert outcome(call) == "forbidden"
        assert sorted(client.scan()) == sorted(client.scan(prefix=b"us")) == [b"user:1", b"user:2"]
        assert list(client.scan(prefix=b"user:2")) == [b"user:2"]


def test_redis_clients_have_the_rights_of_their_token(three: Cluster) -> None:
    reads = redis_client(three, three.authority.token("app", Level.READ))
    writes = redis_client(three, three.authority.token("app", Level.WRITE, prefix="user:"))
    assert reads.get("other") == b"atomic other"
    assert outcome(reads.set, "other", "x") == outcome(reads.eval, "return 1", 1, "k") == "forbidden"
    assert outcome(reads.execute_command, "EVAL_RO", "return 1", 1, "k") == "done"
    assert outcome(reads.flushdb) == outcome(reads.publish, "c", "m") == "forbidden"
    assert writes.get("user:1") == b"atomic user:1"
    assert writes.incr("user:visits") == 1
    assert writes.delete("user:visits") == 1
    assert sorted(writes.keys("*")) == [b"user:1", b"user:2"]
    for command in (
        ["GET", "other"],
        ["MGET", "user:1", "other"],
        ["MSET", "user:1", "x", "other", "x"],
        ["EVAL", "return redis.call('GET', KEYS[1])", 1, "other"],
        ["WATCH", "other"],
        ["PUBLISH", "other", "message"],
        ["SUBSCRIBE", "other"],
        ["PSUBSCRIBE", "*"],
    ):
        assert outcome(writes.execute_command, *command) == "forbidden", command
    with writes.pipeline(transaction=True) as pipeline:
        pipeline.set("user:1", "changed").set("other", "changed")
        assert outcome(pipeline.execute) != "done"
    assert redis_client(three, three.authority.token("app", Level.READ)).mget("user:1", "other") == [
        b"atomic user:1",
        b"atomic other",
    ]


def refused(wire: Wire) -> str:
    """Return the code of the error that is the only answer on a connection."""
    message = wire.read()
    assert message[0] == Op.ERROR, message
    return str(message[2])


@pytest.mark.parametrize("protocol", ["native", "redis"])
def test_without_a_valid_token_there_is_nothing_but_an_error(three: Cluster, tmp_path: Path, protocol: str) -> None:
    foreign = Authority.create(tmp_path / "foreign")
    tokens = {
        "none": None,
        "foreign": foreign.token("app", Level.ADMIN),
        "nonsense": "e30.e30.e30",
        "withdrawn": three.authority.token("gone", Level.ADMIN),
    }
    three.authority.withdraw("gone")
    for node in three.nodes:
        node.reload()
    eventually(lambda: all("event=keys.read" in node.log for node in three.nodes), "the nodes have read the list")
    for name, token in tokens.items():
        if protocol == "native":
            addresses = [f"tls://{node.address}" for node in three.nodes]
            with Client(addresses, ca=three.authority.folder / AUTHORITY, token=token) as client:
                for call, *words in ((client.get, b"k"), (client.put, b"k", b"v"), (client.status,), (client.ring,)):
                    assert outcome(call, *words) == "unauthenticated", name
        else:
            client: Any = redis_client(three, token)
            for call, *words in ((client.get, "k"), (client.set, "k", "v"), (client.info,), (client.dbsize,)):
                assert outcome(call, *words) == "unauthenticated", name
    for node in three.nodes:
        assert not any(token in node.log for token in tokens.values() if token is not None)


def test_text_that_is_no_token_is_not_blamed_on_the_ca(three: Cluster, tmp_path: Path) -> None:
    foreign = Authority.create(tmp_path / "foreign").token("app", Level.READ)
    address = f"tls://{three.nodes[0].address}"
    for token, message in ((foreign, "not issued by"), ("tokens/shop.token", "not a token.*@FILE")):
        client = Client(address, ca=three.authority.folder / AUTHORITY, token=token)
        with client, pytest.raises(AccessDeniedError, match=message):
            client.get(b"k")


def test_plain_connections_get_nothing_but_an_error(three: Cluster) -> None:
    for role in ({"role": "client"}, {"role": "client", "token": three.authority.token("app", Level.ADMIN)}):
        with Wire(three.nodes[0].address) as wire:
            wire.send([Op.HELLO, 0, {"version": 1, **role}], [Op.GET, 1, b"other", None])
            assert refused(wire) == "unauthenticated"
            assert wire.ended()
    plain = redis.Redis.from_url(f"redis://{three.nodes[0].resp}/0")
    assert outcome(plain.get, "other") == "unauthenticated"


def test_only_a_certificate_of_the_cluster_makes_a_node(three: Cluster, tmp_path: Path) -> None:
    foreign = Authority.create(tmp_path / "foreign").node("n1")
    with three.client() as client:
        cluster = bytes.fromhex(client.status()["cluster"]["id"])
        known = bytes.fromhex(client.status()["members"][1]["id"])
    hello = {"version": 1, "role": "peer", "cluster": cluster, "node": known, "generation": 99}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    for secure in (None, context):
        with Wire(three.nodes[0].address, context=secure) as wire:
            wire.send([Op.HELLO, 0, hello])
            assert refused(wire) == "unauthenticated"
    context.load_cert_chain(foreign / NODE_CERTIFICATE, foreign / NODE_KEY)
    with Wire(three.nodes[0].address, context=context) as wire:
        wire.send([Op.HELLO, 0, hello])
        with pytest.raises((ssl.SSLError, ConnectionError)):
            wire.read()
    done = subprocess.run(
        [*COMMAND, "--data", tmp_path / "data", "--listen", "127.0.0.1:0", "--join", three.nodes[0].address],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 4
    assert "certificate of this cluster" in done.stderr


def test_what_is_withdrawn_ends_on_open_connections_and_nothing_else_does() -> None:
    with Cluster(3, keys=True, options=RESP) as cluster:
        app, other = cluster.authority.token("app", Level.WRITE), cluster.authority.token("other", Level.WRITE)
        with cluster.client(token=app) as gone, cluster.client(token=other) as kept:
            listener = redis_client(cluster, app)
            messages = listener.pubsub()
            messages.subscribe("news")
            assert messages.get_message(timeout=5)
            gone.put(b"k", b"v")
            kept.get(b"k")
            assert listener.ping()
            links = sum(node.log.count("event=peer.linked") for node in cluster.nodes)
            assert cluster.authority.withdraw("app") == 1
            for node in cluster.nodes:
                node.reload()
            eventually(lambda: outcome(gone.get, b"k") == "unauthenticated", "the client is refused")
            eventually(lambda: outcome(listener.ping) == "unauthenticated", "the Redis client is refused")
            assert outcome(messages.get_message, timeout=5) != "done", "a subscriber is cut off"
            for _ in range(20):
                assert kept.get(b"k").value == b"v"
            assert sum(node.log.count("event=peer.linked") for node in cluster.nodes) == links
        cluster.authority.withdraw("n3")
        for node in cluster.nodes[:2]:
            node.reload()
        with cluster.client() as client:
            eventually(
                lambda: [row["alive"] for row in client.status(at=cluster.nodes[0].address)["members"]][2] is False,
                "the node without a valid certificate is cut off",
            )


def test_a_client_goes_on_with_its_next_token(three: Cluster) -> None:
    tokens = [three.authority.token("first", Level.WRITE)]
    addresses = [f"tls://{node.address}" for node in three.nodes]
    with Client(addresses, ca=three.authority.folder / AUTHORITY, token=lambda: tokens[-1]) as client:
        client.put(b"rotating", b"0", overwrite=True)
        tokens.append(three.authority.token("second", Level.WRITE))
        three.authority.withdraw("first")
        for node in three.nodes:
            node.reload()
        with three.client(token=tokens[0]) as old:
            eventually(lambda: outcome(old.get, b"rotating") == "unauthenticated", "the first token is refused")
        for number in range(20):
            client.update(b"rotating", lambda value, number=number: b"%s,%d" % (value, number))
        assert client.get(b"rotating").value == b"0," + b",".join(b"%d" % number for number in range(20))


def restarted(node: Node, *options: str) -> None:
    """Stop a node and start it with other options in the place of its keys."""
    kept, left = [], list(node.options)
    while left:
        word = left.pop(0)
        if word == "--certs":
            left.pop(0)
        elif word != "--trusted-network":
            kept.append(word)
    node.stop()
    node.options = (*kept, *options)
    node.start()


def test_a_running_cluster_changes_to_keys_node_by_node_without_a_failed_request() -> None:
    with Cluster(4) as cluster:
        with Load(cluster, workers=2, prefix=b"plain/") as plain:
            plain.more(50)
            cluster.make_keys()
            for node in cluster.nodes:  # takes callers with keys, and still those without
                restarted(node, *cluster.keys_of(node.name), "--trusted-network")
                plain.more(50)
            with Load(cluster, workers=2, prefix=b"encrypted/") as encrypted:
                encrypted.more(100)
        assert plain.failures == encrypted.failures == []
        with Load(cluster, workers=2, prefix=b"strict/") as strict:
            for node in cluster.nodes:
                restarted(node, *cluster.keys_of(node.name))
                strict.more(50)
        assert strict.failures == []
        with pytest.raises(AccessDeniedError), Client(cluster.addresses) as client:
            client.get(b"k")
        cluster.wait_until_clean()
        for load in (plain, encrypted, strict):
            load.assert_nothing_lost()


def test_new_certificates_for_all_nodes_and_a_restart_of_each_fail_no_request() -> None:
    with Cluster(4, keys=True) as cluster, Load(cluster) as load:
        load.more(50)
        for node in cluster.nodes:
            cluster.keys_of(node.name)
            node.reload()
            eventually(lambda node=node: "event=keys.read" in node.log, "the node uses its new certificate")
        load.more(50)
        for node in cluster.nodes:
            node.stop()
            node.start()
            load.more(50)
        assert load.failures == []


def test_a_broken_list_of_what_was_withdrawn_makes_nothing_valid_again() -> None:
    with Cluster(1, replicas=1, keys=True) as cluster:
        token = cluster.authority.token("gone", Level.READ)
        cluster.authority.withdraw("gone")
        (node,) = cluster.nodes
        node.reload()
        eventually(lambda: "event=keys.read" in node.log, "the node has read the list")
        path = cluster.authority.folder / "nodes" / node.name / "withdrawn"
        for damage in (lambda: path.write_text(path.read_text()[:-10]), lambda: path.write_text(""), path.unlink):
            damage()
            node.reload()
            eventually(lambda: "event=keys.unusable" in node.log, "the node warns")
            with cluster.client(token=token) as client:
                assert outcome(client.get, b"k") == "unauthenticated"


def test_what_was_protected_is_not_served_without_keys_by_mistake(tmp_path: Path) -> None:
    with Cluster(1, replicas=1, keys=True) as cluster:
        (node,) = cluster.nodes
        node.stop()
        node.options = tuple(word for word in node.options if word != "--certs" and "/keys/" not in word)
        with pytest.raises(ClusterError, match="protected by TLS"):
            node.start()


def test_a_stranger_cannot_make_a_node_keep_or_read_much(three: Cluster) -> None:
    with Wire(three.nodes[0].address) as wire:
        wire.send_raw((4_000_000).to_bytes(4, "big") + b"\x83\x00\x00")
        assert refused(wire) == "too-large"
    context = ssl.create_default_context(cafile=str(three.authority.folder / AUTHORITY))
    host, port = str(three.nodes[0].resp).split(":")
    with (
        socket.create_connection((host, int(port)), timeout=10) as plain,
        context.wrap_socket(plain, server_hostname=host) as stranger,
    ):
        stranger.sendall(b"*2\r\n$4\r\nAUTH\r\n$4000000\r\n")
        stranger.sendall(b"x" * 4_000_000 + b"\r\nPING\r\n")
        assert b"at most 16384 bytes" in stranger.recv(1000)


@pytest.mark.parametrize("workers", [[], ["--workers", "1"]], ids=["node", "workers"])
def test_a_node_serves_other_machines_only_with_keys_or_while_told_so(tmp_path: Path, workers: list[str]) -> None:
    """Each start decides by itself, for each of the ports."""
    command = [*COMMAND, "--data", str(tmp_path / "data"), "--partitions", "4", "--advertise", "node.invalid:0"]
    command += workers
    everywhere = "0.0.0.0:" + free_address().partition(":")[2]

    def assert_refused(*options: str) -> None:
        done = subprocess.run([*command, *options], capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == 2
        assert "--trusted-network" in done.stderr
        assert "dynafast certs create" in done.stderr

    assert_refused("--listen", everywhere)
    trusting = [*command, "--listen", everywhere, "--trusted-network"]
    empty = subprocess.run(trusting, capture_output=True, text=True, timeout=60, check=False)
    assert (empty.returncode, "run dynafast init once" in empty.stderr) == (2, True)
    subprocess.run(
        ["init" if word == "serve" else word for word in trusting], capture_output=True, timeout=60, check=True
    )
    with subprocess.Popen(trusting, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            assert any(line.startswith(b"ready") for line in process.stdout)
        finally:
            process.terminate()
    assert_refused("--listen", everywhere)
    assert_refused("--listen", "127.0.0.1:0", "--redis", "0.0.0.0:0")
    assert_refused("--listen", "127.0.0.1:0", "--resp", "0.0.0.0:0")


def test_a_node_whose_certificates_are_under_the_former_name_serves_no_other_machine(tmp_path: Path) -> None:
    variables = os.environ | {"DYNAFAST_KEYS": str(Authority.create(tmp_path / "ca").node("n1"))}
    command = [*COMMAND, "--data", str(tmp_path / "data"), "--advertise", "node.invalid:0", "--listen", "0.0.0.0:0"]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 2
    assert "could read and write all data" in done.stderr
    assert "DYNAFAST_KEYS is ignored: did you mean DYNAFAST_CERTS?" in done.stderr


def test_a_new_certificate_has_the_hosts_of_the_last_one(tmp_path: Path) -> None:
    authority = Authority.create(tmp_path / "keys")

    def hosts() -> list[str]:
        certificate = x509.load_pem_x509_certificate((tmp_path / "keys/nodes/n1/node.crt").read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]

    authority.node("n1", ["db.example", "192.0.2.7"])
    first = hosts()
    authority.node("n1")
    assert {"db.example", "192.0.2.7"} <= set(first) == set(hosts())
    authority.node("n1", ["192.0.2.8"])
    assert "192.0.2.7" not in hosts()
    with pytest.raises(ConfigError, match="cannot be written"):
        Authority.create(tmp_path / "keys/issued")
