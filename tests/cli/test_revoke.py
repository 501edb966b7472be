"""``dynafast certs revoke --at`` on real nodes, of which one is down."""

import httpx
import pytest
import redis

from dynafast import AccessDeniedError, Client
from dynafast.cli import certs
from dynafast.errors import IncompleteChangeError
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY, Authority
from dynafast.testing import Cluster
from tests.web.conftest import web_of


def test_a_revocation_reaches_every_port_and_the_node_that_was_down(run, monkeypatch):
    monkeypatch.delenv("DYNAFAST_TOKEN", raising=False)
    with Cluster(3, partitions=8, keys=True, options=("--redis", "127.0.0.1:0")) as cluster:
        first, second, absent = cluster.nodes
        ca = cluster.authority.folder / AUTHORITY
        token, other = (cluster.authority.token(name, Level.WRITE) for name in ("shop", "other"))
        revoke = ("certs", "revoke", "shop", "--from", str(cluster.authority.folder), "--at", f"tls://{first.address}")
        own_list = cluster.authority.folder / "nodes" / absent.name / "withdrawn"
        empty = own_list.read_bytes()
        absent.stop()
        with (
            cluster.client(token=token, timeout=30) as client,
            redis.Redis.from_url(f"rediss://shop:{token}@{second.redis}", ssl_ca_certs=str(ca), retry=None) as keys,
            web_of(f"tls://{second.address}", options=["--ca", ca]) as url,
            httpx.Client(base_url=url, headers={"Authorization": f"Bearer {token}"}, trust_env=False) as http,
        ):
            client.put("k", "v")
            assert keys.get("k") is None
            assert http.get("/keys/k").status_code == 200
            refused = run(*revoke, "--token", other)
            assert (refused.status, "forbidden" in refused.err) == (4, True)
            client.get("k")

            done = run(*revoke)
            assert (done.status, "n3 does not respond" in done.err) == (4, True)
            with pytest.raises(AccessDeniedError):
                client.get("k")
            with pytest.raises((redis.AuthenticationError, redis.ConnectionError)):
                keys.get("k")
            assert http.get("/keys/k").status_code == 401

        # The node must learn of it from its peers.
        own_list.write_bytes(empty)
        absent.start()
        with Client(f"tls://{absent.address}", ca=ca, token=token) as client, pytest.raises(AccessDeniedError):
            client.get("k")
        done = run(*revoke)
        assert (done.status, done.out) == (0, b"1 revoked on all members.\n")
        with cluster.client(token=other, timeout=30) as client:
            assert client.get("k").value == b"v"


def test_the_advice_for_clients_is_given_although_a_revoked_node_cannot_confirm(run, monkeypatch, tmp_path):
    def cut_off(*_, **__):
        raise IncompleteChangeError({"n1": "does not respond"})

    monkeypatch.setattr(certs, "_tell_members", cut_off)
    Authority.create(tmp_path).node("n1")
    done = run("certs", "revoke", "n1", "--from", str(tmp_path), "--at", "tls://127.0.0.1:7411")
    assert (done.status, "n1 does not respond" in done.err) == (4, True)
    assert b"beside each client's authority.crt" in done.out
