"""``python -m bench dynamodb-files``: the memory and the rate of moving a table in and out as DynamoDB's files.

The output of one ``aws dynamodb scan`` with all items, a single JSON object, is imported into a new table on one node.
The table is exported in Amazon's format, and that export is imported as a second table. Each step is a process of
``dynafast``, whose count of items is checked. An item has about 300 bytes, and every tenth is in a global index.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from bench.output import save, table
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

MEMORY_MB_MAX = 200
DESCRIPTION = {
    "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
    "AttributeDefinitions": [
        {"AttributeName": name, "AttributeType": kind} for name, kind in {"pk": "S", "sk": "N", "open": "S"}.items()
    ],
    "GlobalSecondaryIndexes": [
        {
            "IndexName": "open",
            "KeySchema": [{"AttributeName": "open", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }
    ],
}


def _write_scan(path: Path, count: int) -> None:
    with path.open("w", encoding="ascii") as file:
        file.write('{"Items": [')
        for number in range(count):
            item = {
                "pk": {"S": f"user-{number // 10}"},
                "sk": {"N": str(number % 10)},
                "note": {"S": f"note-{number}-".ljust(200, "x")},
                "total": {"N": "19.95"},
                "tags": {"SS": ["new", "paid"]},
                "address": {"M": {"city": {"S": "Oslo"}, "verified": {"BOOL": True}}},
                **({} if number % 10 else {"open": {"S": f"day-{number % 1000}"}}),
            }
            file.write(("," if number else "") + "\n" + json.dumps(item))
        file.write(f'], "Count": {count}, "ScannedCount": {count}, "ConsumedCapacity": null}}\n')


def _measure(words: Sequence[object], count: int) -> dict[str, float]:
    """Run a command that must report *count* items."""
    began = time.monotonic()
    command = [sys.executable, "-m", "dynafast", *map(str, words), "--json"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode or count not in map(json.loads(output).get, ("written", "keys")):
        raise DynafastError(f"dynafast {words[0]} has failed: {output.decode()}")
    return {
        "rate": count / (time.monotonic() - began),
        "cpu_us": (usage.ru_utime + usage.ru_stime) * 1e6 / count,
        "memory_mb": usage.ru_maxrss * 1024 / 1e6,
    }


def run(arguments: Sequence[str]) -> int:
    """Run the command; its status is 1 if a target is missed."""
    parser = argparse.ArgumentParser(prog="python -m bench dynamodb-files", description=__doc__)
    parser.add_argument("--items", type=int, default=1_000_000)
    parser.add_argument("--quick", action="store_true", help="300 items")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    count = 300 if options.quick else options.items
    try:
        with Cluster(1) as cluster:
            scan, description, export = (cluster.folder / name for name in ("scan.json", "table.json", "export"))
            _write_scan(scan, count)
            description.write_text(json.dumps({"Table": DESCRIPTION}), encoding="ascii")
            steps: dict[str, list[object]] = {
                "import a scan": ["import", scan, "--table", "first", "--description", description],
                "export": ["export", export, "--table", "first"],
                "import the export": ["import", export, "--table", "second"],
            }
            found = {name: _measure([*words, "--at", cluster.addresses[0]], count) for name, words in steps.items()}
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    rows = [[name, round(one["rate"]), round(one["cpu_us"]), round(one["memory_mb"])] for name, one in found.items()]
    text = table([f"{count:,} items", "items/s", "command's CPU time, µs per item", "command's peak memory, MB"], rows)
    peak = max(one["memory_mb"] for one in found.values())
    verdict = ["peak memory, MB", round(peak), f"under {MEMORY_MB_MAX}", "met" if peak < MEMORY_MB_MAX else "missed"]
    print(text, table(["", "measured", "target", ""], [verdict]), sep="\n\n")
    save(options.json, "dynamodb-files", arguments, items=count, steps=found, text=text)
    return int(peak >= MEMORY_MB_MAX)
