"""A real cluster for your own tests: node processes on this machine, with their data in a temporary directory.

    from dynafast.testing import Cluster

    with Cluster(nodes=3) as cluster, cluster.client() as client:
        client.put(b"cart", b"milk")
        cluster.nodes[0].kill()
        assert client.get(b"cart").value == b"milk"

In pytest, the fixture ``dynafast_cluster`` gives a test such a cluster of three nodes, and ``dynafast_dynamodb`` an
endpoint for boto3. The marker ``dynafast`` passes them the arguments of `Cluster`, and ``shared=True`` to reuse one.

`run_load` and `run_load_async` call a function at a fixed rate while nodes fail, and their result asserts an SLA.
"""

from importlib.util import find_spec

from dynafast.testing.cluster import Cluster
from dynafast.testing.load import run_load, run_load_async
from dynafast.testing.processes import OWN_SERVE, ClusterError, Gateway, Node
from dynafast.testing.results import LoadResult

__all__ = [
    "COMMAND",
    "Cluster",
    "ClusterError",
    "Gateway",
    "LoadResult",
    "Node",
    "run_load",
    "run_load_async",
]

COMMAND = OWN_SERVE  # a program may replace it before it creates a `Cluster`

if find_spec("pytest"):  # this module is also the pytest plugin
    from dynafast.testing.fixtures import dynafast_cluster, dynafast_dynamodb, pytest_configure

    __all__ += ["dynafast_cluster", "dynafast_dynamodb", "pytest_configure"]
    dynafast_cluster.__module__ = dynafast_dynamodb.__module__ = __name__

# Pickles and tracebacks name these classes by their public module.
Cluster.__module__ = ClusterError.__module__ = Gateway.__module__ = Node.__module__ = __name__
