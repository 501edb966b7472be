"""A step of ``dynafast demo``: what is written on both sides of a failure has one outcome, and a counter is exact."""

from collections.abc import Sequence

from dynafast import Client
from dynafast.demo.steps import Outcome, Teller
from dynafast.errors import DynafastError
from dynafast.testing import Cluster, ClusterError, Node

TTL_S = 1800
TIMEOUT_S = 15.0
PAGE = "views/home"
VIEWS = (40, 80)  # on each side
TRIES_COUNT = 1000  # to find a key that has a replica in each half


def write_on_both_sides(cluster: Cluster, teller: Teller, outcome: Outcome) -> None:
    """Run the two halves of a cluster in turn, so that neither hears of the other's writes. Then compare."""
    nodes = [node for node in cluster.nodes if node.running]
    first, second = nodes[: len(nodes) // 2], nodes[len(nodes) // 2 :]
    try:
        with _client(nodes) as client:
            ada, alan = (_key_in_both(client, name, first, second) for name in ("ada", "alan"))
            expected = {ada: [b"dark theme"], alan: []}
            client.put_many(dict.fromkeys(expected, "logged in"), overwrite=True, ttl=TTL_S, w=3)
        _switch(cluster, stop=second, start=[])
        with _client(first) as client:
            client.put(ada, "light theme", overwrite=True, ttl=TTL_S, w=1)
            client.delete(alan, r=1, w=1)
            _view(client, VIEWS[0])
        teller.say(f"only {_names(first)} up: Ada chose the light theme, Alan logged out, and {VIEWS[0]} views came")
        _switch(cluster, stop=first, start=second)
        with _client(second) as client:
            client.put(ada, "dark theme", overwrite=True, ttl=TTL_S, w=1)
            client.touch(alan, 2 * TTL_S, r=1, w=1)
            _view(client, VIEWS[1])
        teller.say(f"only {_names(second)} up: Ada chose dark, Alan's session was extended, and {VIEWS[1]} views came")
        _switch(cluster, stop=[], start=first)
        cluster.wait_until_clean()
        with _client(nodes) as client:
            found = {key: client.get(key).values for key in expected}
            views = client.counter(PAGE).value()
    except DynafastError as error:
        outcome.failed.append(f"sessions: {error}")
        return
    if found == expected:
        teller.say("all nodes up: Ada has the dark theme, and Alan is still logged out")
    else:
        outcome.mismatches.append(f"sessions: expected {expected}, the cluster has {found}")
    if views == sum(VIEWS):
        teller.say(f"the counter has all {views} views, each once")
    else:
        outcome.mismatches.append(f"counter: expected {sum(VIEWS)} views, the cluster has {views}")


def _view(client: Client, count: int) -> None:
    for _ in range(count):
        client.counter(PAGE).add(w=1)


def _key_in_both(client: Client, name: str, *halves: Sequence[Node]) -> str:
    """Return the key of a session that each half can read, because it has one of the replicas."""
    for number in range(TRIES_COUNT):
        key = f"session/{name}-{number}"
        replicas = client.ring(key)["preference"][:3]
        if all(any(node.name in replicas for node in half) for half in halves):
            return key
    raise ClusterError("no key has a replica in each half of the cluster")


def _switch(cluster: Cluster, *, stop: Sequence[Node], start: Sequence[Node]) -> None:
    for node in stop:
        node.kill()
    for node in start:
        node.launch()
    for node in start:
        node.await_ready()
    cluster.wait_until_up()


def _client(nodes: Sequence[Node]) -> Client:
    return Client([node.address for node in nodes], timeout=TIMEOUT_S)


def _names(nodes: Sequence[Node]) -> str:
    return ", ".join(node.name for node in nodes)
