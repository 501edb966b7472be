"""Certificates and tokens that release a9cafe9 issued keep working.

``saved/a9cafe9/credentials.tar.xz`` has a CA that protects nothing, whose certificates and tokens last a thousand
years: ``n1``, ``web`` and the revoked ``gone``, and the tokens ``admin``, ``read``, ``shop`` and the revoked ``gone``.
"""

import json
import tarfile
from pathlib import Path

import pytest
import redis

from dynafast import AccessDeniedError, Client
from dynafast.protocol.access import Level
from dynafast.security.authority import Authority
from dynafast.testing import Cluster

SAVED = Path(__file__).with_name("saved") / "a9cafe9" / "credentials.tar.xz"


def test_a_node_and_its_clients_work_with_saved_credentials(tmp_path: Path) -> None:
    with tarfile.open(SAVED) as archive:
        archive.extractall(tmp_path, filter="data")
    tokens, ca = json.loads((tmp_path / "tokens.json").read_text()), tmp_path / "ca/authority.crt"
    tokens["new"] = Authority(tmp_path / "ca").token("new", Level.WRITE)
    options = ["--certs", str(tmp_path / "ca/nodes/n1"), "--trusted-network", "--redis", "127.0.0.1:0"]
    with Cluster(1, partitions=8, options=options) as cluster:

        def may_write(name: str, key: bytes) -> bool:
            with Client(f"tls://{cluster.addresses[0]}", ca=ca, token=tokens[name], timeout=30) as client:
                try:
                    client.atomic.put(key, b"v")
                except AccessDeniedError:
                    return False
                return True

        assert {name for name in tokens if may_write(name, b"shop:1")} == {"admin", "shop", "new"}
        assert {name for name in tokens if may_write(name, b"other")} == {"admin", "new"}
        with redis.from_url(f"rediss://:{tokens['read']}@{cluster.nodes[0].redis}", ssl_ca_certs=ca) as reader:
            assert reader.get("other") == b"v"
            with pytest.raises(redis.exceptions.NoPermissionError):
                reader.delete("other")
