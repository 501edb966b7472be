"""Finds the targets that a benchmark has missed, in its file of results."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from bench import dynamodb
from bench.copying.redis_import import RATIO_MIN
from bench.dynamodb import streams
from bench.dynamodb.files import MEMORY_MB_MAX
from bench.peers.targets import ratios
from bench.shop import results as shop
from bench.sla import results as sla
from bench.storage import maintenance
from bench.throughput.sustained import LIMIT_MS

Found = Mapping[str, Any]  # the content of a results file


def _peers(found: Found) -> Iterator[str]:
    for ratio in ratios(found["keys"], found["sizes"]):
        if ratio.met(found["systems"]) is False:
            what, median, _, target, _ = ratio.row(found["systems"])
            yield f"{what}: {median}; the target is {target}"


def _sustained(found: Found) -> Iterator[str]:
    for load in found["loads"]:
        if not load["met"]:
            yield (
                f"{load['load']}: p99.9 is {load['all']['p99.9_ms']:,.0f} ms, with {load['all']['failed']:,} failed "
                f"and {load['unsent']:,} unsent; the target is under {LIMIT_MS:.0f} ms, without failures or a backlog"
            )


def _client(found: Found) -> Iterator[str]:
    for call, _, _, ratio, target in found["rows"]:
        if ratio > target:
            yield f"{call}: the ratio is {ratio:.2f}; the target is at most {target:g}"


def _missed_rows(rows: Iterable[list[Any]]) -> Iterator[str]:
    for what, measured, target, verdict in rows:
        if verdict == "missed":
            yield f"{what}: {measured:,.2f}; the target is {target}"


def _dynamodb(found: Found) -> Iterator[str]:
    gateway_mb = found["memory_mb"][dynamodb.OURS][0]
    yield from _missed_rows(dynamodb.targets(found["samples"], gateway_mb))
    yield from _missed_rows(streams.targets(found["streams"], timed="--quick" not in found["command"]))


def _dynamodb_files(found: Found) -> Iterator[str]:
    for name, step in found["steps"].items():
        if step["memory_mb"] >= MEMORY_MB_MAX:
            yield f"{name}: {step['memory_mb']:,.0f} MB; the target is under {MEMORY_MB_MAX} MB"


def _redis_import(found: Found) -> Iterator[str]:
    if found["ratio"] < RATIO_MIN:
        yield f"the ratio is {found['ratio']:.2f}; the target is at least {RATIO_MIN}"


_JUDGES: Mapping[str, Callable[[Found], Iterable[str]]] = {
    "peers": _peers,
    "sustained": _sustained,
    "shop": lambda found: shop.missed_targets(found["rows"]),
    "maintenance": lambda found: (line for line, met in maintenance.verdicts(found["sizes"]) if not met),
    "sla": sla.missed_targets,
    "client": _client,
    "feed": lambda found: _missed_rows(found["rows"]),
    "dynamodb": _dynamodb,
    "dynamodb-files": _dynamodb_files,
    "redis-import": _redis_import,
}


def missed(found: Found) -> list[str]:
    """Return a line for each missed target. A benchmark without a judge here may save such lines under "missed"."""
    if judge := _JUDGES.get(found["benchmark"]):
        return list(judge(found))
    return list(found.get("missed", ()))
