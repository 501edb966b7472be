"""Runs one benchmark: ``python -m bench NAME [options]``."""

import sys
from importlib import import_module

# Name -> module, which is imported only when it is needed. (Some benchmarks run under pytest, which must be imported
# before the modules whose asserts it rewrites.)
BENCHMARKS = {
    "account": "bench.account",
    "capacity": "bench.capacity",
    "churn": "bench.churn",
    "client": "bench.client",
    "cold": "bench.cold",
    "copies": "bench.copies",
    "dynamodb": "bench.dynamodb",
    "dynamodb-files": "bench.dynamodb_files",
    "expiry": "bench.expiry",
    "failover": "bench.failover.command",
    "feed": "bench.feed",
    "footprint": "bench.footprint",
    "gossip": "bench.gossip",
    "instructions": "bench.instructions",
    "items": "bench.items",
    "listing": "bench.listing",
    "load": "bench.load.command",
    "maintenance": "bench.maintenance",
    "micro": "bench.micro.run",
    "paper": "bench.paper.command",
    "peers": "bench.peers.command",
    "redis-import": "bench.redis_import",
    "report": "bench.report",
    "scale": "bench.scale",
    "shop": "bench.shop.command",
    "sim": "bench.sim",
    "sla": "bench.sla",
    "sustained": "bench.sustained",
}


def main(arguments: list[str]) -> int:
    """Run the benchmark that the first argument names; return the exit status."""
    if not arguments or arguments[0] not in BENCHMARKS:
        print(f"usage: python -m bench NAME [options]; NAME is one of: {', '.join(BENCHMARKS)}", file=sys.stderr)
        return 2
    return int(import_module(BENCHMARKS[arguments[0]]).run(arguments[1:]))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
