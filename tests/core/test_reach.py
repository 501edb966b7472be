"""A node tells a client in time that it hears its peers."""

from dynafast.protocol import Op
from tests.core.harness import MS, Cluster
from tests.core.stories import run_ms


def test_a_node_asks_its_near_peer_however_recently_it_has_heard_distant_ones():
    cluster = Cluster(7)
    near = {member.name for member in cluster.members[:2]}
    names = [member.name for member in cluster.members]
    cluster.delays = {(one, other): 100 * MS for one in names for other in names if (one in near) != (other in near)}
    run_ms(cluster, 5000)
    client = cluster.client(0)
    for id in range(1, 40):
        client.send([Op.REACH, id, None])
        run_ms(cluster, 20)
        assert client.answers() == [[Op.OK, id, True]]
