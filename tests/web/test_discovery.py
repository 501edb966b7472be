"""``dynafast web`` finds all nodes when it starts."""

import httpx
import pytest

from dynafast.cli.main import main
from dynafast.protocol.access import Level
from dynafast.security.authority import AUTHORITY
from dynafast.testing import Cluster
from tests.cluster.load import eventually
from tests.web.conftest import web_of


def test_the_only_given_node_may_freeze_before_the_first_request(cluster):
    with web_of(cluster.nodes[0].address) as page, httpx.Client(base_url=page, timeout=30) as http:
        cluster.nodes[0].pause()
        try:
            assert http.get("/ready").status_code == 200
            eventually(lambda: 'dynafast_disk_spare_bytes{node="n2"}' in http.get("/metrics").text, "n2 has metrics")
        finally:
            cluster.nodes[0].resume()


def test_with_tls_its_own_token_finds_the_nodes_and_gives_visitors_no_rights():
    with Cluster(3, partitions=8, keys=True) as cluster:
        token = cluster.authority.token("web", Level.READ)
        options = ("--ca", cluster.authority.folder / AUTHORITY, "--token", token)
        with (
            web_of(f"tls://{cluster.nodes[0].address}", options=options) as page,
            httpx.Client(base_url=page, timeout=30) as http,
        ):
            wrong = ["--at", f"tls://{cluster.nodes[0].address}", *map(str, options[:2]), "--token", "guess"]
            assert main(["web", "--listen", "127.0.0.1:0", *wrong]) == 4
            cluster.nodes[0].kill()
            assert http.get("/ready").status_code == 401
            assert http.get("/ready", headers={"Authorization": f"Bearer {token}"}).status_code == 200


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (["--at", "tls://127.0.0.1:1"], "ca must be given"),
        (["--at", "tls://127.0.0.1:1", "--ca", "missing.crt"], "missing.crt"),
        (["--at", "127.0.0.1:1", "--token", "t"], "need encryption"),
    ],
)
def test_options_with_which_no_request_could_succeed_end_it_at_once(options, cause, capsys):
    assert main(["web", "--listen", "127.0.0.1:0", *options]) == 2
    assert cause in capsys.readouterr().err
