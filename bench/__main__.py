"""Runs one benchmark: ``python -m bench NAME [options]``."""

import sys
from importlib import import_module

# Subject -> name -> module, and what it measures. A module is imported only when it is needed. (Some benchmarks run
# under pytest, which must be imported before the modules whose asserts it rewrites.)
SUBJECTS = {
    "Rate and latency": {
        "load": ("bench.load.command", "any load, or latency against load, on the native port or the Redis port"),
        "peers": ("bench.peers.command", "throughput beside Redis, Valkey, Kvrocks, etcd and NATS"),
        "sustained": ("bench.throughput.sustained", "latency with gigabytes of data, minute by minute"),
        "capacity": ("bench.throughput.capacity", "a shop's actions a second, through the Python client"),
        "scale": ("bench.throughput.scale", "the effect of more nodes, clients, data or partitions"),
        "dynamodb": ("bench.dynamodb", "the DynamoDB gateway beside dynalite and moto"),
    },
    "Faults": {
        "sla": ("bench.sla.command", "every call beside each fault of one machine; p99.9 under load; goodput"),
        "failover": ("bench.failover.command", "pauses and lost writes when a node fails, beside other stores"),
        "shop": ("bench.shop.command", "what a shop's visitors see while machines fail"),
        "regions": ("bench.sla.regions", "latency, staleness and traffic with two regions"),
    },
    "Cost": {
        "account": ("bench.cost.account", "system calls, bytes and CPU time of one request"),
        "breadth": ("bench.breadth.command", "CPU time of each operation through each interface, beside a peer"),
        "floors": ("bench.floors.command", "fsyncs, packets and CPU time of each request, beside the least possible"),
        "instructions": ("bench.cost.instructions", "instructions of one put and one get"),
        "items": ("bench.cost.items", "CPU time of items and ranges"),
        "pieces": ("bench.cost.pieces", "how long single pieces of background work hold the event loop"),
        "seats": ("bench.cost.seats", "how the cost of a change of the members grows with the partitions"),
        "counters": ("bench.cost.counters", "CPU time, rate and size of counters"),
        "client": ("bench.cost.client", "CPU time of a call of the Python client, beside redis-py"),
        "footprint": ("bench.cost.footprint", "memory of a node and of a connection, and start-up time"),
        "micro": ("bench.micro.run", "the compiled modules beside plain Python"),
    },
    "Storage": {
        "churn": ("bench.storage.churn", "the rate of short-lived keys that garbage collection sustains"),
        "expiry": ("bench.storage.expiry", "latency, disk and memory under a TTL workload"),
        "maintenance": ("bench.storage.maintenance", "the cost of expiry, a crash and a replacement as data grows"),
        "cold": ("bench.storage.cold", "how reads from the disk delay reads from memory"),
        "listing": ("bench.storage.listing", "the time of count and scan, and their effect on other reads"),
    },
    "Copying": {
        "copies": ("bench.copying.copies", "moving all data out of one cluster and into another"),
        "feed": ("bench.copying.feed", "cost, delay and rate of the change feed and of incremental backups"),
        "redis-import": ("bench.copying.redis_import", "the rate of an import from Redis"),
        "dynamodb-files": ("bench.dynamodb.files", "rate and memory of imports and exports in DynamoDB's formats"),
    },
    "Others": {
        "paper": ("bench.paper.command", "the experiments of the Dynamo paper"),
        "sim": ("bench.simulated.sim", "the speed of the simulator"),
        "gossip": ("bench.simulated.gossip", "how fast news spreads among up to 1,000 nodes"),
        "members": ("bench.simulated.members", "idle traffic, balance and failure detection with up to 96 nodes"),
        "report": ("bench.publishing.report", "measures nothing: writes the saved results into README and manual"),
    },
}
BENCHMARKS = {name: module for group in SUBJECTS.values() for name, (module, _) in group.items()}


def usage() -> str:
    """Return the text of ``--help``."""
    lines = [
        "usage: python -m bench NAME [options]",
        "",
        "NAME --help gives a benchmark's method and options. To measure your own cluster, use dynafast bench.",
    ]
    for subject, group in SUBJECTS.items():
        lines += ["", f"{subject}:", *(f"  {name:16}{measures}" for name, (_, measures) in group.items())]
    return "\n".join(lines)


def main(arguments: list[str]) -> int:
    """Run the benchmark that the first argument names; return the exit status."""
    name = arguments[0] if arguments else None
    if name in ("-h", "--help"):
        print(usage())
        return 0
    if name not in BENCHMARKS:
        print(usage(), file=sys.stderr)
        return 2
    try:
        return int(import_module(BENCHMARKS[name]).run(arguments[1:]))
    except ModuleNotFoundError as error:
        print(
            f"error: {name} needs the module {error.name}. Run `make build`, which compiles the checkout and installs "
            "the extras `bench` and `test`. Then use .venv/bin/python.",
            file=sys.stderr,
        )
        return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
