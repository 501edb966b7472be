"""Operations on all keys: listings through the Redis port and the client, and the commands of the shell."""

import csv
import json
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from bench.breadth.client import Call, Pair, connect, put_all
from bench.breadth.measuring import Job, Operations, SetUp, expect, text
from bench.breadth.redis_port import Link
from bench.breadth.stores import DYNAFAST, Store

# One key in so many begins with "rare:".
RARE = 1000

REDIS_CLI = ("redis-cli", "-h", "127.0.0.1", "-p", "PORT")
COPY_IN = """
import csv, itertools, json, sys, redis
server = redis.Redis("127.0.0.1", int(sys.argv[1]), protocol=2)
file = open(sys.argv[2])
rows = csv.DictReader(file) if file.name.endswith(".csv") else map(json.loads, file)
while batch := {row["id"]: json.dumps(row) for row in itertools.islice(rows, 1000)}:
    server.mset(batch)
"""
COPY_OUT = """
import itertools, json, sys, redis
server = redis.Redis("127.0.0.1", int(sys.argv[1]), protocol=2, decode_responses=True)
keys = server.scan_iter(count=1000)
while batch := list(itertools.islice(keys, 1000)):
    print("\\n".join(json.dumps({"key": key, "value": value}) for key, value in zip(batch, server.mget(batch))))
"""


class Filler:
    """Fills the stores of one group. Their operations come in the order of their sizes, so keys are only added."""

    def __init__(self, *, through_redis: bool) -> None:
        self._through_redis = through_redis
        self._sizes: dict[int, int] = {}

    def before(self, size: int, set_up: SetUp) -> SetUp:
        """Return an operation that first gives the store *size* keys."""

        def fill_and_set_up(store: Store, stack: ExitStack) -> Job:
            numbers = range(self._sizes.get(store.pids[0], 0), size)
            keys = [f"user:{number}" if number % RARE else f"rare:{number}" for number in numbers]
            writer = store._replace(cluster=None) if self._through_redis else store
            put_all(keys).on(writer, connect(writer, stack))()
            self._sizes[store.pids[0]] = size
            return set_up(store, stack)

        return fill_and_set_up


def _sizes(keys: int) -> tuple[int, int]:
    return keys // 100, keys


def _rare_among(size: int) -> int:
    return len(range(0, size, RARE))


def _scan(options: Sequence[bytes], wanted: int, store: Store, stack: ExitStack) -> Job:
    link = Link(store.ports[0], stack)

    def run() -> None:
        cursor = None
        found = 0
        while cursor != b"0":
            cursor, keys = link.ask(b"SCAN", cursor or b"0", *options, b"COUNT", b"1000")
            found += len(keys)
        expect(found, wanted, "keys")

    return Job(run)


def _keys(wanted: int, store: Store, stack: ExitStack) -> Job:
    link = Link(store.ports[0], stack)
    return Job(lambda: expect(len(link.ask(b"KEYS", b"rare:*")), wanted, "keys"))


def keyspace(keys: int) -> Operations:
    filler = Filler(through_redis=True)
    operations: Operations = {}
    for size in _sizes(keys):
        rows = {
            "SCAN": partial(_scan, [], size),
            "SCAN MATCH rare:*": partial(_scan, [b"MATCH", b"rare:*"], _rare_among(size)),
            "KEYS rare:*": partial(_keys, _rare_among(size)),
        }
        operations |= {f"{name} of {size:,}": filler.before(size, set_up) for name, set_up in rows.items()}
    return operations


def _write_rows(path: Path, size: int) -> None:
    rows = [{"id": f"row:{number}", "name": f"User {number}", "note": text(60).decode()} for number in range(size)]
    with path.open("w", encoding="utf-8") as file:
        if path.suffix == ".csv":
            csv.writer(file).writerows([rows[0], *(row.values() for row in rows)])
        else:
            file.writelines(json.dumps(row) + "\n" for row in rows)


def _shell(ours: str, theirs: Sequence[str], *, suffix: str = ".jsonl", rows: int = 0) -> SetUp:
    """Return the operation of two commands. FILE names a file with so many *rows*; without any, a missing one."""

    def set_up(store: Store, stack: ExitStack) -> Job:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-"))) / f"rows{suffix}"
        if rows:
            _write_rows(path, rows)
        words = [*DYNAFAST, *ours.split(), "--at", store.cluster.addresses[0]] if store.cluster else theirs
        blanks = {"FILE": str(path), "PORT": str(store.ports[0])}
        command = [blanks.get(word, word) for word in words]

        def run() -> None:
            if not rows:
                path.unlink(missing_ok=True)
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

        return Job(run)

    return set_up


def _matching(server: Any, prefix: str) -> list[bytes]:
    return list(server.scan_iter(f"{prefix}*", count=1000))


def scans_and_commands(keys: int) -> Operations:
    filler = Filler(through_redis=False)
    calls = {
        "scan()": Pair(lambda c: list(c.scan()), lambda r: _matching(r, "")),
        "scan('rare:')": Pair(lambda c: list(c.scan("rare:")), lambda r: _matching(r, "rare:")),
        "items('rare:')": Pair(lambda c: list(c.items("rare:")), lambda r: r.mget(_matching(r, "rare:"))),
    }
    operations = {
        "dynafast status": _shell("status", [*REDIS_CLI, "info"]),
        "dynafast put": _shell("put rare:0 value --overwrite", [*REDIS_CLI, "set", "rare:0", "value"]),
    }
    for size in _sizes(keys):
        operations |= {f"{name} of {size:,}": filler.before(size, Call(call)) for name, call in calls.items()}
    copy_out = [sys.executable, "-c", COPY_OUT, "PORT"]
    on_all_keys = {
        f"dynafast scan of {keys:,}": _shell("scan", [*REDIS_CLI, "--scan"]),
        f"dynafast count of {keys:,}": _shell("count", [*REDIS_CLI, "--scan"]),
        f"dynafast export of {keys:,} as JSON Lines": _shell("export FILE", copy_out),
        f"dynafast export of {keys:,}": _shell("export FILE", copy_out, suffix=".export"),
        f"dynafast usage of {keys:,}": _shell("usage", [*REDIS_CLI, "--scan"]),
    }
    operations |= {name: filler.before(keys, set_up) for name, set_up in on_all_keys.items()}
    rows = keys // 10
    copy_in = [sys.executable, "-c", COPY_IN, "PORT", "FILE"]
    for label, suffix in {"CSV": ".csv", "JSONL": ".jsonl"}.items():
        name = f"dynafast import of {rows:,} rows of {label}"
        operations[name] = _shell("import FILE --key id", copy_in, suffix=suffix, rows=rows)
    dry_run = _shell("import FILE --key id --dry-run", copy_in, rows=rows)
    operations[f"dynafast import --dry-run of {rows:,} rows of JSONL"] = dry_run
    return operations
