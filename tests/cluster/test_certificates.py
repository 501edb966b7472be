"""The certificates of real nodes expire and are renewed, and their CA is replaced under load."""

import http.client
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest
import redis

from dynafast import AccessDeniedError, Client, DynafastError
from dynafast.cli.main import main
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, Authority
from dynafast.testing import Cluster, Node
from tests.cluster.load import Load, eventually, free_address


def reload(*nodes: Node) -> None:
    for node in nodes:
        before = node.log.count("event=keys.read")
        node.reload()
        eventually(lambda: node.log.count("event=keys.read") > before, "the node has read its files")  # noqa: B023


def is_refused(client: Client) -> bool:
    try:
        client.get(b"k")
    except AccessDeniedError:
        return True
    return False


def test_a_node_warns_of_its_expiry_is_unready_after_it_and_heals_with_a_new_certificate() -> None:
    health = free_address()
    with Cluster(1, partitions=8, keys=True, options=["--health", health]) as cluster, cluster.client() as connected:
        (node,) = cluster.nodes

        def issue(days: float) -> tuple[str, int]:
            """Return the node's warnings and the status of its probe, with a certificate for so many days."""
            cluster.authority.node(node.name, days=days)
            reload(node)
            status = connected.status()
            assert status["certificate"]["expires_s"] == pytest.approx(days * 86_400, abs=300)
            with closing(http.client.HTTPConnection(health, timeout=30)) as probe:
                probe.request("GET", "/ready")
                return " ".join(status["members"][0]["warnings"]), probe.getresponse().status

        connected.status()
        warning, ready = issue(20)
        assert ("expires within 20 days" in warning, ready) == (True, 200)
        warning, ready = issue(-0.01)
        assert ("has expired" in warning, ready) == (True, 503)
        eventually(lambda: "level=warning event=keys.expire days=-1" in node.log, "the expiry is logged")
        with pytest.raises(DynafastError, match="expired"), cluster.client(timeout=2) as newcomer:
            newcomer.get(b"k")
        assert issue(31) == ("", 200)
        with cluster.client() as newcomer:
            newcomer.put(b"k", b"v")


def test_a_node_with_a_certificate_of_a_retired_ca_is_unready_until_it_gets_a_new_one(tmp_path) -> None:
    health = free_address()

    def probe() -> int:
        with closing(http.client.HTTPConnection(health, timeout=30)) as connection:
            connection.request("GET", "/ready")
            return connection.getresponse().status

    with Cluster(1, partitions=8, keys=True, options=["--health", health]) as cluster:
        (node,), authority = cluster.nodes, cluster.authority
        old = shutil.copytree(authority.node(node.name), tmp_path / "old")
        authority.rotate()
        reload(node)
        assert probe() == 200
        directory, token = authority.node(node.name), authority.token("tests", Level.ADMIN)
        authority.finish_rotation()
        for path in old.glob("node.*"):  # the new certificate was issued, but never deployed
            shutil.copy(path, directory)
        reload(node)
        assert probe() == 503
        eventually(lambda: "level=warning event=keys.rejected" in node.log, "the cause is logged")
        with pytest.raises(DynafastError, match="certificate"), cluster.client(token=token, timeout=2) as newcomer:
            newcomer.get(b"k")
        authority.node(node.name)
        reload(node)
        assert probe() == 200
        with cluster.client(token=token) as newcomer:
            newcomer.put(b"k", b"v")


@contextmanager
def subscription(cluster: Cluster, node: Node, token: str) -> Iterator[redis.client.PubSub]:
    url, ca = f"rediss://app:{token}@{node.resp}", str(cluster.authority.folder / AUTHORITY)
    with redis.Redis.from_url(url, ssl_ca_certs=ca, socket_timeout=30) as client, client.pubsub() as messages:
        messages.subscribe("news")
        assert next(messages.listen())["type"] == "subscribe"
        yield messages


def test_the_ca_is_replaced_under_load_without_a_failed_request(monkeypatch: pytest.MonkeyPatch) -> None:
    """The steps are those of docs/operations/security.md. One client runs throughout, and reads its token anew."""
    with Cluster(4, partitions=16, keys=True, options=["--resp", "127.0.0.1:0"]) as cluster:
        folder = cluster.authority.folder
        tokens = [cluster.authority.token("tests", Level.ADMIN)]
        monkeypatch.setattr(cluster, "_token", lambda: tokens[-1])
        with Load(cluster, workers=2) as load:
            load.more(30)
            assert main(["certs", "rotate", "--from", str(folder)]) == 0
            reload(*cluster.nodes)
            assert all("cas=2" in node.log for node in cluster.nodes)
            new = Authority(folder)
            new_token = new.token("tests", Level.ADMIN)
            for node in cluster.nodes:
                new.node(node.name)
                node.stop()
                node.start()
                load.more(30)
                for token in (tokens[0], new_token):
                    with cluster.client(token=token) as client:
                        assert client.status(at=node.address)["node"] == node.name
            tokens.append(new_token)
            with cluster.client(token=tokens[0]) as straggler, subscription(cluster, node, tokens[0]) as messages:
                assert not is_refused(straggler)
                assert main(["certs", "rotate", "--finish", "--from", str(folder)]) == 0
                lost = sum(node.log.count("peer.lost") for node in cluster.nodes)
                reload(*cluster.nodes)
                eventually(lambda: is_refused(straggler), "an open connection loses the rights of its old token")
                with pytest.raises(redis.ConnectionError):
                    next(messages.listen())
            load.more(200)
        assert load.failures == []
        assert sum(node.log.count("peer.lost") for node in cluster.nodes) == lost
        load.assert_nothing_lost()


def test_a_peer_with_a_certificate_of_a_retired_ca_is_cut_off() -> None:
    with Cluster(2, partitions=8, keys=True) as cluster:
        renewed, left_behind = cluster.nodes
        cluster.authority.rotate()
        cluster.authority.node(renewed.name)
        token = cluster.authority.token("tests", Level.ADMIN)
        cluster.authority.node(left_behind.name)  # but that node never reads it
        cluster.authority.finish_rotation()
        reload(renewed)
        eventually(lambda: "peer.lost" in left_behind.log, "the open connections are closed")
        with Client(f"tls://{renewed.address}", ca=cluster.authority.folder / AUTHORITY, token=token) as client:
            eventually(lambda: [row["alive"] for row in client.status()["members"]] == [True, False], "it stays out")
