"""``/metrics``: the figures of all nodes for Prometheus, collected anew at each scrape."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector, CollectorRegistry

from dynafast.http.listener import EXPIRY_HELP, EXPIRY_METRIC
from dynafast.protocol import ERRORS
from dynafast.text.wording import CERTIFICATE_WARNING, OVERLOAD_WARNING
from dynafast.web.view import State

Told = Mapping[str, Any]  # a node's response to STATUS

_FIRST_BIT, _LAST_BIT = 13, 36  # the first range of latencies ends at 2**13 ns, the last begins at 2**36 ns


def _own(field: str) -> Callable[[Told], float | None]:
    """Return how to find *field* in what a node tells of itself as a member."""
    return lambda told: next((row[field] for row in told["members"] if row["name"] == told["node"]), None)


def _disk(field: str) -> Callable[[Told], float | None]:
    """Return how to find *field* in what a node reports of its disk."""
    return lambda told: next(
        (row["disk"][field] for row in told["members"] if row["name"] == told["node"] and row.get("disk")), None
    )


def _storage(field: str, scale: float = 1) -> Callable[[Told], float | None]:
    """Return how to find *field* in a node's storage metrics."""
    return lambda told: told["storage"][field] * scale if field in told.get("storage", ()) else None


def _garbage(field: str, scale: float = 1) -> Callable[[Told], float | None]:
    """Return how to find *field* in a node's backlog of garbage."""
    return lambda told: told["garbage"][field] * scale if "garbage" in told else None


def _feed(field: str) -> Callable[[Told], float | None]:
    """Return how to find *field* in the metrics of a node's change log."""
    return lambda told: told.get("feed", {}).get(field)


def _budget(field: str, scale: float = 1) -> Callable[[Told], float | None]:
    """Return how to find *field* in the metrics of a node's budget of requests."""
    return lambda told: told["requests"]["budget"][field] * scale


def _warnings(told: Told) -> int:
    """Count a node's warnings. Overload and a coming expiry are left out, because they have alerts of their own."""
    own = (text for row in told["members"] if row["name"] == told["node"] for text in row["warnings"])
    return sum(not text.startswith((OVERLOAD_WARNING, f"{CERTIFICATE_WARNING} expires")) for text in own)


# Name, help, and the value in a node's response to STATUS; None: the node does not tell it.
GAUGES: list[tuple[str, str, Callable[[Told], float | None]]] = [
    ("dynafast_keys", "Estimated keys of the node, including tombstones and recent overwrites.", _own("keys")),
    ("dynafast_stored_bytes", "Size of the node's data.", _own("bytes")),
    ("dynafast_disk_size_bytes", "Size of the node's disk.", _disk("size")),
    ("dynafast_disk_free_bytes", "Free space on that disk.", _disk("free")),
    ("dynafast_disk_spare_bytes", "The part of the free space that streams may fill.", _disk("spare")),
    ("dynafast_disk_inodes", "Inodes of that disk; 0 if it sets no limit.", _storage("inodes")),
    ("dynafast_disk_free_inodes", "Free inodes of that disk.", _storage("free_inodes")),
    (
        "dynafast_streaming_paused",
        "Whether streams to the node wait for disk space.",
        lambda told: bool((told.get("streaming") or {}).get("paused")),
    ),
    ("dynafast_seats", "Partitions that the node serves, counted once for each replica.", _own("seats")),
    ("dynafast_transfers", "Partitions being streamed to the node.", lambda told: told.get("moving")),
    (
        "dynafast_partitions_differing",
        "Partitions whose replicas differed at the last comparison.",
        lambda told: len(told.get("differ", ())),
    ),
    (
        "dynafast_tombstones",
        "Tombstones that the node is collecting as their leader. This queue is bounded.",
        lambda told: told.get("tombstones", {}).get("waiting"),
    ),
    ("dynafast_garbage_tombstones", "Tombstones on the node that should be gone by now.", _garbage("tombstones")),
    ("dynafast_garbage_expired", "Expired values on the node that should be gone by now.", _garbage("expired")),
    ("dynafast_garbage_unswept", "Records that the node is late in checking for expiry.", _garbage("unswept")),
    ("dynafast_garbage_oldest_seconds", "Age of the node's oldest overdue garbage.", _garbage("oldest_ms", 0.001)),
    ("dynafast_damaged_records", "Records that cannot be read and wait for repair.", lambda told: told.get("damaged")),
    (
        "dynafast_background_bytes_per_second",
        "Bytes per second that the node's streams send and receive.",
        lambda told: told.get("background", {}).get("bytes_per_second"),
    ),
    (
        "dynafast_background_used_percent",
        "Share of the node's time that background work takes.",
        lambda told: told.get("background", {}).get("used_percent"),
    ),
    (
        "dynafast_streaming_bytes_left",
        "Estimated bytes that the node has yet to receive.",
        lambda told: (told.get("streaming") or {}).get("bytes_left"),
    ),
    (
        "dynafast_clock_offset_seconds",
        "How far the node's system clock is ahead of the cluster's time.",
        lambda told: told["clock"]["offset_ms"] / 1000 if "clock" in told else None,
    ),
    (
        "dynafast_clock_wrong",
        "Whether the node has a warning about its system clock or its saved time.",
        lambda told: told.get("clock", {}).get("wrong"),
    ),
    (
        "dynafast_standby_lag_seconds",
        "On a standby: the age of the oldest write of the source that it may lack.",
        lambda told: told.get("standby", {}).get("lag_seconds"),
    ),
    (
        "dynafast_standby_complete",
        "On a standby: whether its last full copy has finished, so that it can be promoted.",
        lambda told: told.get("standby", {}).get("complete"),
    ),
    (
        "dynafast_certificate_expiry_seconds",
        "Time until the node's certificate or its CA expires; negative afterwards.",
        lambda told: told.get("certificate", {}).get("expires_s"),
    ),
    ("dynafast_warnings", "Warnings that need an operator, apart from overload and a coming expiry.", _warnings),
    ("dynafast_requests_in_flight", "Requests that the node has admitted and not finished.", _budget("in_flight")),
    ("dynafast_requests_waiting_bytes", "Size of the requests that wait to be admitted.", _budget("waiting_bytes")),
    ("dynafast_requests_waiting_seconds", "How long the oldest of them has waited.", _budget("wait_ms", 1e-3)),
    ("dynafast_corrupt_files", "Corrupt files in the node's store.", lambda told: told.get("corrupt", {}).get("files")),
    ("dynafast_memory_budget_bytes", "The node's budget for caches and memtables.", _storage("memory_budget")),
    ("dynafast_record_cache_bytes", "Size of the record cache.", _storage("cache_bytes")),
    ("dynafast_digest_cache_bytes", "Size of the digest cache.", _storage("digest_bytes")),
    ("dynafast_block_cache_bytes", "Size of RocksDB's block cache.", _storage("block_cache_bytes")),
    ("dynafast_memtable_bytes", "Size of RocksDB's memtables.", _storage("memtable_bytes")),
    ("dynafast_compaction_debt_bytes", "Bytes that compactions have yet to rewrite.", _storage("compaction_debt")),
    ("dynafast_level_zero_files", "SST files in level 0.", _storage("level0_files")),
    ("dynafast_feed_log_bytes", "Size of the node's log for the change feed.", _feed("bytes")),
    ("dynafast_feed_log_max_bytes", "The size beyond which that log is trimmed early.", _feed("bytes_max")),
    ("dynafast_feed_log_age_seconds", "Age of the oldest entry of that log.", _feed("age_s")),
    ("dynafast_feed_polls", "Polls of the change feed in flight: about one for each consumer.", _feed("polls")),
]
COUNTERS: list[tuple[str, str, Callable[[Told], float | None]]] = [
    ("dynafast_record_cache_hits", "Record cache hits.", _storage("cache_hits")),
    ("dynafast_record_cache_misses", "Record cache misses.", _storage("cache_misses")),
    ("dynafast_digest_cache_hits", "Reads that the digest cache has saved.", _storage("digest_hits")),
    ("dynafast_digest_cache_misses", "Lookups in it that saved none.", _storage("digest_misses")),
    ("dynafast_store_lookups", "RocksDB lookups made for requests.", _storage("lookups")),
    ("dynafast_disk_lookups", "RocksDB lookups that waited for the disk or ran on a thread.", _storage("disk_lookups")),
    ("dynafast_throttled_seconds", "Time for which backpressure has delayed writers.", _storage("throttled_ms", 1e-3)),
    ("dynafast_write_stalls", "Batches that RocksDB has refused because of its backlog.", _storage("write_stalls")),
    ("dynafast_wal_rescues", "Flushes that saved the writes of a deleted write-ahead log.", _storage("wal_rescues")),
    (
        "dynafast_log_lines_lost",
        "Log lines dropped because their reader was too slow.",
        lambda told: told.get("log_lines_lost"),
    ),
]


def histogram(buckets: Iterable[int]) -> list[tuple[str, float]]:
    """Return a node's histogram of latencies as Prometheus has it: upper bounds in seconds, and counts up to there.

    A node has four ranges for each power of two. Prometheus gets one, since each is a series to store.
    """
    counts = list(buckets)
    bits = range(_FIRST_BIT, _LAST_BIT + 1)
    found = [(repr(2**bit / 1e9), float(sum(counts[: 1 + 4 * (bit - _FIRST_BIT)]))) for bit in bits]
    return [*found, ("+Inf", float(sum(counts)))]


class _States(Collector):
    """Turns the state of a cluster into metrics; None: no node responds."""

    def __init__(self, state: State | None, expires_in_s: int | None, limits: Sequence[Mapping[str, Any]]) -> None:
        self._state, self._expires_in_s = state, expires_in_s
        self._limits = limits

    def collect(self) -> Iterator[Metric]:
        state = self._state
        reached = GaugeMetricFamily("dynafast_reached", "Whether any node responds.")
        reached.add_metric([], float(state is not None))
        yield reached
        yield GaugeMetricFamily(EXPIRY_METRIC, EXPIRY_HELP, value=self._expires_in_s)
        if state is None:
            return
        ready = GaugeMetricFamily("dynafast_ready", "Whether the cluster can read and write all keys with its quorums.")
        ready.add_metric([], float(state.problem() is None))
        yield ready
        up = GaugeMetricFamily("dynafast_up", "Whether the node responds.", labels=["node"])
        for member in state.members:
            up.add_metric([member["name"]], float(member["name"] in state.told))
        yield up
        yield from _health(state)
        for family, rows in ((GaugeMetricFamily, GAUGES), (CounterMetricFamily, COUNTERS)):
            for name, text, value_of in rows:
                metric = family(name, text, labels=["node"])
                for node, told in state.told.items():
                    if (value := value_of(told)) is not None:
                        metric.add_metric([node], float(value))
                yield metric
        yield from _hints(state)
        yield from _requests(state)
        yield _closed_connections(state)
        yield from _limits(self._limits)


def _health(state: State) -> Iterator[Metric]:
    available = GaugeMetricFamily(
        "dynafast_keys_available_ratio", "Share of the keys that can be read or written.", labels=["kind", "operation"]
    )
    for kind, counts in state.available().items():
        for operation, count in counts.items():
            available.add_metric([kind, operation], count / len(state.ring.holders))
    yield available
    slow = GaugeMetricFamily("dynafast_slow", "Whether most of the node's peers find it slow.", labels=["node"])
    # The node itself may be too slow to respond to this scrape.
    named = {row["name"] for told in state.told.values() for row in told["members"] if row.get("slow")}
    for member in state.members:
        slow.add_metric([member["name"]], float(member["name"] in named))
    yield slow
    lag = GaugeMetricFamily(
        "dynafast_region_lag_seconds", "For how long the region may have missed writes of others.", labels=["region"]
    )
    ready = GaugeMetricFamily(
        "dynafast_region_ready", "Whether the region has hosts for its quorums.", labels=["region"]
    )
    for row in state.regions():
        if row["lag_seconds"] is not None:  # an empty region is no outage
            lag.add_metric([row["name"]], row["lag_seconds"])
            ready.add_metric([row["name"]], float(row["ready"]))
    yield from (lag, ready)


def _hints(state: State) -> Iterator[Metric]:
    count = GaugeMetricFamily(
        "dynafast_hints", "Hints: writes kept for a node that was unreachable.", labels=["node", "target"]
    )
    size = GaugeMetricFamily("dynafast_hints_bytes", "Size of the hints.", labels=["node", "target"])
    for node, told in state.told.items():
        for hint in told.get("hints", ()):
            count.add_metric([node, hint["target"]], float(hint["count"]))
            size.add_metric([node, hint["target"]], float(hint["bytes"]))
    yield count
    yield size


def _requests(state: State) -> Iterator[Metric]:
    latency = HistogramMetricFamily(
        "dynafast_request_duration_seconds",
        "Time from the arrival of a client's request to its response. Failed requests count as errors instead.",
        labels=["node", "kind"],
    )
    errors = CounterMetricFamily(
        "dynafast_request_errors", "Errors that clients got from the node.", labels=["node", "code"]
    )
    for node, told in state.told.items():
        requests = told["requests"]
        for kind, row in requests["answered"].items():
            latency.add_metric([node, kind], histogram(row["buckets"]), row["total_us"] / 1e6)
        # Every code starts at zero: `rate` and `increase` miss the errors with which a series first appears.
        for code, number in (dict.fromkeys(ERRORS, 0) | requests["errors"]).items():
            errors.add_metric([node, code], float(number))
    yield latency
    yield errors


def _closed_connections(state: State) -> Metric:
    closed = CounterMetricFamily(
        "dynafast_connections_closed", "Connections that the node closed at a limit.", labels=["node", "limit"]
    )
    for node, told in state.told.items():
        for limit, number in told.get("connections_closed", {}).items():
            closed.add_metric([node, limit], float(number))
    return closed


def _limits(rows: Sequence[Mapping[str, Any]]) -> Iterator[Metric]:
    """Describe the limits on prefixes. No label names a tenant of a wildcard, since that is a part of a key."""
    bound = GaugeMetricFamily("dynafast_limit", "What a limit allows each of its tenants.", labels=["prefix", "kind"])
    use = GaugeMetricFamily("dynafast_limit_use", "What its busiest tenant uses of that.", labels=["prefix", "kind"])
    full = GaugeMetricFamily("dynafast_limit_full_tenants", "Its tenants that store too much.", labels=["prefix"])
    counted = CounterMetricFamily(
        "dynafast_limit_counted", "What the node has counted against a rate.", labels=["node", "prefix", "kind"]
    )
    refused = CounterMetricFamily(
        "dynafast_limit_refused", "Requests that the node has refused for a limit.", labels=["node", "prefix"]
    )
    for row in rows:
        prefix = row["prefix"]
        for kind in ("reads", "writes", "bytes", "stored", "read_only"):
            if row[kind]:
                bound.add_metric([prefix, kind], float(row[kind]))
            if row["use"].get(kind) is not None:
                use.add_metric([prefix, kind], float(row["use"][kind]))
        if row["stored"]:
            full.add_metric([prefix], float(len(row["full"])))
        for node, totals in row["totals"].items():
            refused.add_metric([node, prefix], float(totals["refused"]))
            for kind in ("reads", "writes", "bytes"):
                if row[kind]:
                    counted.add_metric([node, prefix, kind], float(totals[kind]))
    yield from (bound, use, full, counted, refused)


def render(
    state: State | None, accept: str, expires_in_s: int | None = None, limits: Sequence[Mapping[str, Any]] = ()
) -> tuple[bytes, str]:
    """Return the metrics in the format that a scraper asks for with *accept*, and the content type.

    *expires_in_s* is the time left of the dashboard's own certificate, if it has one. *limits* are the rows of
    `Client.limits`.
    """
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_States(state, expires_in_s, limits))
    encode, content_type = choose_encoder(accept)
    return encode(registry), content_type
