"""``python -m bench members``: what membership costs in a large cluster, in the simulator's virtual time.

The nodes run the production core in one process, with almost no data. The counts are the same on every machine.
"""

import argparse
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, count
from pathlib import Path

from bench.output import save, table
from dynafast._ext.codec import FrameReader
from dynafast._ext.sim.wires import End
from dynafast.core.cluster import identity
from dynafast.core.cluster.placement import Member, place
from dynafast.core.cluster.seats import Seat, pack
from dynafast.protocol import Op, Status
from dynafast.sim.machines.world import SECOND
from dynafast.sim.run import seldom_collected
from dynafast.sim.scenarios.cluster import ScenarioCluster

SHAPES = ((3, 1), (24, 1), (6, 16))  # hosts, and the workers of each
PARTITIONS = 1024
QUICK_SHAPES, QUICK_PARTITIONS = ((3, 1), (3, 2)), 32
CALM_S = 10  # by then, the news of the start has stopped spreading
IDLE_S = 6
WRITE_EVERY_S = 0.05
SUSPECTED_MAX_S = 10


def form(cluster: ScenarioCluster) -> None:
    """Start all nodes with their final seats. One join after another would take each node through every placement."""
    sim, facts = cluster.sim, cluster.sim.facts
    hosts = [sim.make_host() for _ in range(sim.options.nodes)]
    entries = [host.first_entry() for host in hosts]
    members = tuple(Member(id=entry.id, weight=entry.weight, zone=entry.zone, host=entry.host) for entry in entries)
    placed = place(members, partitions=facts.partitions, replicas=facts.replicas)
    owned: defaultdict[bytes, list[Seat]] = defaultdict(list)
    for partition in range(facts.partitions):
        for seat, index in enumerate(placed.ring.at(partition)[: facts.replicas]):
            owned[placed.members[index].id].append(Seat(partition, seat, 1))
    entries = [replace(entry, status=Status.UP, seats=pack(owned[entry.id])) for entry in entries]
    for host, entry in zip(hosts, entries, strict=True):
        who = identity.Identity(node=entry.id, facts=facts)
        identity.save(host.disk, who, entries)
        sim.welcome(host)
        host.boot(who, entry)
    cluster.settle()


def seats(cluster: ScenarioCluster) -> list[set[bytes]]:
    """Return for each partition the ids of the nodes that serve it."""
    return [{peer.id for peer in holders} for holders in cluster.hosts[0].node.cluster.view.holders]


def idle_traffic(cluster: ScenarioCluster) -> tuple[float, float]:
    """Return the messages and the bytes that a node sends per second while no client calls."""
    sent: Counter[str] = Counter()

    def watch(_end: End, data: bytes) -> None:
        sent.update(messages=len(FrameReader().feed(data)), bytes=len(data))

    cluster.wait(CALM_S)
    cluster.sim.network.watch_sent = watch
    cluster.wait(IDLE_S)
    cluster.sim.network.watch_sent = None
    node_seconds = IDLE_S * len(cluster.hosts)
    return sent["messages"] / node_seconds, sent["bytes"] / node_seconds


def moved_by_a_join(cluster: ScenarioCluster) -> float:
    """Let a node join. Return how many seats have moved, as a multiple of its share."""
    before = seats(cluster)
    cluster.grow()
    moved = sum(len(now - then) for now, then in zip(seats(cluster), before, strict=True))
    return moved * len(cluster.hosts) / sum(map(len, before))


def seconds_to_suspect(cluster: ScenarioCluster) -> float:
    """Freeze a node under writes. Return the seconds until all nodes that write to it suspect it."""
    frozen, ids = cluster.hosts[0], count(1)
    keys = (b"busy/%d" % number for number in range(4 * cluster.sim.options.partitions))
    writers = {holders[0]: key for key in keys if frozen in (holders := cluster.holders(key))[1:]}

    def write() -> None:
        for writer, key in writers.items():
            cluster.send(writer, Op.PUT, key, b"v", None, next(ids).to_bytes(16, "big"), {"overwrite": True})
        cluster.wait(WRITE_EVERY_S)

    for _ in range(10):
        write()
    frozen.running.pause()
    began_ns = cluster.world.now
    while any(writer.node.cluster.peers[frozen.id].usable for writer in writers):
        cluster.expect(cluster.world.now - began_ns < SUSPECTED_MAX_S * SECOND, "the frozen node is suspected")
        write()
    return (cluster.world.now - began_ns) / SECOND


@seldom_collected()
def measure(hosts: int, workers: int, partitions: int) -> dict[str, float]:
    """Return the figures of one cluster, by their titles."""
    cluster = ScenarioCluster(nodes=hosts * workers, workers=workers, partitions=partitions)
    form(cluster)
    messages, size = idle_traffic(cluster)
    owned = Counter(chain(*seats(cluster)))
    return {
        "connections of a node to its peers": round(len(cluster.sim.network.ends) / len(cluster.hosts)),
        "messages that an idle node sends per second": round(messages),
        "kB that an idle node sends per second": size / 1000,
        "seats of the fullest node, % above the mean": round(
            100 * max(owned.values()) * len(owned) / owned.total() - 100
        ),
        "seats that a join moves, as a multiple of the new node's share": moved_by_a_join(cluster),
        "seconds until all that write to a frozen node suspect it": seconds_to_suspect(cluster),
    }


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench members", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="small clusters with few partitions")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    shapes, partitions = (QUICK_SHAPES, QUICK_PARTITIONS) if options.quick else (SHAPES, PARTITIONS)
    columns = [measure(hosts, workers, partitions) for hosts, workers in shapes]
    titles = [f"{hosts} hosts" + f" with {workers} workers each" * (workers > 1) for hosts, workers in shapes]
    rows = [[name, *(column[name] for column in columns)] for name in columns[0]]
    text = table([f"{partitions:,} partitions", *titles], rows)
    print(text)
    save(options.json, "members", arguments, rows=rows, text=text)
    return 0
