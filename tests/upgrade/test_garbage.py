"""Expiry and garbage collection continue while some nodes run a release without pages and fences."""

import re

from dynafast.protocol import ATOMIC_PREFIX
from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import eventually
from tests.upgrade import releases

# Starts a node whose tombstones need not rest for a minute. It takes the package of that release's sweep.
IMPATIENT = (
    "import runpy, dynafast.net.server as server; server.TIMEOUT_MAX_MS = 0;"
    "import dynafast.core.{}.sweep as sweep; sweep.MARGIN_MS = 0;"
    "runpy.run_module('dynafast', run_name='__main__')"
)


def test_garbage_goes_halfway_through_a_rolling_upgrade(tmp_path):
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("cb20809b")).items()]
    old, new = ((COMMAND[0], "-P", "-c", IMPATIENT.format(package), "serve") for package in ("repair", "gc"))
    cluster = Cluster(3, folder=tmp_path)
    cluster.command = ("env", *variables, *old)
    with cluster, cluster.client(timeout=20) as client:
        upgraded = cluster.nodes[0]
        upgraded.stop()
        upgraded.command = new
        upgraded.start()
        cluster.wait_until_clean()
        assert ["garbage" in client.status(at=address) for address in cluster.addresses] == [True, False, False]
        keys = [b"%d" % number for number in range(40)]  # so that every node leads some
        for key in keys:
            client.atomic.put(key, b"value", ttl=0.1)
            client.put(key, b"value")
            client.delete(key)

        def is_gone():
            return not any(
                client.ring(prefix + key)["here"]["versions"] for key in keys for prefix in (b"", ATOMIC_PREFIX)
            )

        eventually(is_gone, "all garbage is gone")
        reaped = re.compile(r"round\.reaped .*keys=[1-9]")
        eventually(lambda: all(reaped.search(node.log) for node in cluster.nodes), "every node has logged its part")
