"""``python -m bench dynamodb``: one gateway and one node against dynalite and moto.

Each system gets a table of 1,000 items of about 300 bytes, ten under each partition key. A closed loop of ready-made
requests then runs on 16 connections, and checks every response. boto3 is not used: it needs more CPU time for a request
than the servers do. The node has its default settings, and syncs every write; the other two keep their data in memory.
The systems take turns, and ratios are taken within a round. `make test-slow` installs dynalite and moto.
Then PutItem is measured with the change feed and with a stream, and so is the delay of stream records.
"""

import argparse
import json
import random
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from importlib import metadata
from importlib.util import find_spec
from itertools import cycle
from pathlib import Path
from statistics import median
from typing import Any

from bench.dynamodb import streams as dynamodb_streams
from bench.dynamodb.load import (
    PARTITIONS,
    PER_PARTITION,
    Request,
    Sample,
    Server,
    cell,
    definition,
    measure,
    ours,
    request,
    send_all,
)
from bench.machine import peak_mb
from bench.output import save, table
from bench.peers.servers import Processes, free_ports
from dynafast.errors import DynafastError

DYNALITE = Path(sys.prefix) / "dynalite/node_modules/dynalite"
DYNALITE_COMMAND = ("node", DYNALITE / "cli.js", "--createTableMs", 0)
OURS = "dynafast"
GATEWAY_MB_MAX = 150
# Operation -> system -> the least ratio of our rate to its rate.
TARGETS = {
    "GetItem": {"dynalite": 1.0, "moto": 10.0},
    "Query": {"dynalite": 1.0, "moto": 10.0},
    "PutItem": {"dynalite": 0.5, "moto": 10.0},
}


def _loads() -> dict[str, list[Request]]:
    """Return the requests of each operation, in a random order."""
    loads: dict[str, list[Request]] = {operation: [] for operation in TARGETS}
    for partition in range(PARTITIONS):
        user, note = {"S": f"user-{partition}"}, f"note-{partition}-".ljust(200, "x")
        query = {"KeyConditionExpression": "pk = :user", "ExpressionAttributeValues": {":user": user}}
        loads["Query"].append(request("Query", {"TableName": "bench", **query}, note, PER_PARTITION))
        for number in range(PER_PARTITION):
            key = {"pk": user, "sk": {"N": str(number)}}
            item = {**key, "note": {"S": note}, "total": {"N": "19.95"}, "tags": {"SS": ["new", "paid"]}}
            item["address"] = {"M": {"city": {"S": "Oslo"}, "verified": {"BOOL": True}}}
            loads["PutItem"].append(request("PutItem", {"TableName": "bench", "Item": item}, "{"))
            loads["GetItem"].append(request("GetItem", {"TableName": "bench", "Key": key}, note))
    for requests in loads.values():
        random.Random(0).shuffle(requests)
    return loads


@contextmanager
def other(*command: object) -> Iterator[Server]:
    """Run an emulator of DynamoDB on a free port."""
    with ExitStack() as stack:
        processes, [port] = Processes(stack), free_ports(1)
        processes.start(*command, "--host", "127.0.0.1", "--port", port)
        processes.wait(lambda: send_all(port, iter([request("ListTables", {}, "TableNames")])), str(command[1]))
        yield Server(port, processes.pids)


def _start(stack: ExitStack, names: Sequence[str]) -> tuple[dict[str, Server], list[str]]:
    """Start dynafast and those of the other systems that are installed; also return their versions."""
    servers, versions = {OURS: stack.enter_context(ours())}, []
    for name in names:
        if name == "dynalite" and DYNALITE.exists():
            command: list[object] = list(DYNALITE_COMMAND)
            versions.append(f"dynalite {json.loads((DYNALITE / 'package.json').read_text())['version']}")
        elif name == "moto" and find_spec("moto"):
            command = ["env", "AWS_EC2_METADATA_DISABLED=true", sys.executable, "-m", "moto.server"]
            versions.append(f"moto {metadata.version('moto')}")
        else:
            print(f"{name} is not installed, and is left out: make test-slow installs it", file=sys.stderr)
            continue
        servers[name] = stack.enter_context(other(*command))
    return servers, versions


def _fill(server: Server, puts: Sequence[Request]) -> None:
    send_all(server.port, iter([request("CreateTable", definition("bench"), "TableDescription")]))
    time.sleep(0.2)  # dynalite activates a table by a timer
    send_all(server.port, iter(puts))


def _text(samples: Mapping[str, Mapping[str, Sequence[Sample]]], memory: Mapping[str, Sequence[float]]) -> str:
    rows = [[operation, *(cell(system[operation]) for system in samples.values())] for operation in TARGETS]
    rows.append(["peak memory, MB", *(" + ".join(f"{mb:.0f}" for mb in each) for each in memory.values())])
    cores = max(one["client_cores"] for system in samples.values() for rounds in system.values() for one in rounds)
    return (
        f"{table(['requests/s (CPU time each)', *samples], rows)}\n\n"
        f"dynafast's figures are those of gateway + node. The load generator used at most {cores:.2f} cores."
    )


def targets(samples: Mapping[str, Mapping[str, Sequence[Sample]]], gateway_mb: float) -> list[list[Any]]:
    """Return a row for each target: what, the measured figure, the target, and "met" or "missed"."""
    rows: list[list[Any]] = []
    for operation, others in TARGETS.items():
        for name in others.keys() & samples.keys():
            pairs = zip(samples[OURS][operation], samples[name][operation], strict=True)
            ratio = median(own["rate"] / theirs["rate"] for own, theirs in pairs)
            rows.append([f"{operation} against {name}", ratio, others[name], ratio >= others[name]])
    rows = [*sorted(rows), ["gateway's memory, MB", gateway_mb, GATEWAY_MB_MAX, gateway_mb < GATEWAY_MB_MAX]]
    return [[*row[:3], "met" if row[3] else "missed"] for row in rows]


def run(arguments: Sequence[str]) -> int:
    """Run the command; its status is 1 if a target is missed."""
    parser = argparse.ArgumentParser(prog="python -m bench dynamodb", description=__doc__)
    parser.add_argument("--against", nargs="*", choices=["dynalite", "moto"], default=["dynalite", "moto"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2.0, help="of each load; default 2")
    parser.add_argument("--quick", action="store_true", help="one round with loads of 0.3 s")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    rounds, seconds = (1, 0.3) if options.quick else (options.rounds, options.seconds)
    loads = _loads()
    try:
        with ExitStack() as stack:
            servers, versions = _start(stack, options.against)
            samples: dict[str, dict[str, list[Sample]]] = {name: {each: [] for each in loads} for name in servers}
            for server in servers.values():
                _fill(server, loads["PutItem"])
            for _ in range(rounds):
                for operation, requests in loads.items():
                    for name, server in servers.items():
                        measure(server, cycle(requests), seconds / 4)  # warms up caches, and the JIT of Node.js
                        samples[name][operation].append(measure(server, cycle(requests), seconds))
            memory = {name: [peak_mb(pid) for pid in server.pids] for name, server in servers.items()}
            streams = dynamodb_streams.measure(servers[OURS], rounds, seconds)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    text = _text(samples, memory) + (f" Versions: {', '.join(versions)}." if versions else "")
    text += f"\n\n{dynamodb_streams.text(streams)}"
    verdicts = targets(samples, memory[OURS][0]) + dynamodb_streams.targets(streams, timed=not options.quick)
    print(text, table(["", "measured", "target", ""], verdicts), sep="\n\n")
    save(options.json, "dynamodb", arguments, samples=samples, memory_mb=memory, streams=streams, text=text)
    return int(any(row[3] == "missed" for row in verdicts))
