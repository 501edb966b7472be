"""A departure can be cancelled while all other nodes run an earlier release."""

import pytest

from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import eventually
from tests.upgrade import releases


@pytest.mark.parametrize("version", releases.RELEASES)
def test_nodes_of_an_earlier_release_follow_a_cancelled_departure(tmp_path, version):
    variables = releases.environment(releases.build(version))
    cluster = Cluster(4, folder=tmp_path, partitions=64)
    cluster.command = ("env", *(f"{name}={value}" for name, value in variables.items()), *COMMAND)
    with cluster, cluster.client(timeout=30) as client:
        first, _, away, leaver = cluster.nodes
        leaver.stop()
        leaver.command = COMMAND
        leaver.start()
        cluster.wait_until_up()  # any node may get the request to leave, and must reach the leaver
        cluster.wait_until_clean()
        values = {b"%d" % number: b"value" for number in range(100)}
        assert not client.put_many(values, w=3)

        def seats():
            return client.status(at=first.address)["members"][3]["seats"]

        before = client.status(at=leaver.address)["members"][3]["seats"]
        away.stop()  # it cannot take its share, so the departure cannot finish
        client.leave("n4")
        eventually(lambda: (seats() or before) < before, "seats have moved")
        client.cancel_leave("n4")
        away.start()
        eventually(lambda: seats() == before, "they are back")
        cluster.wait_until_clean()
        assert set(client.scan()) == values.keys()
