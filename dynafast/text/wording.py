"""Keys, sizes, durations, progress and availability as text, for the command line and the dashboard."""

import math
import re
from collections.abc import Mapping, Sequence
from typing import Any

from dynafast.protocol.tables import JANITOR_KEY, shard_of

_SHARD_KINDS = {"items": "table", "transactions": "transactions"}

UNITS_S = {"ms": 0.001, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400, "w": 7 * 86_400}
_SIZE = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,12})?) ?(?:(?:([KMGT])(i)?)?B)?", re.IGNORECASE | re.ASCII)
_DURATION_PART = re.compile(r"([0-9]{1,12}(?:\.[0-9]{1,12})?) ?(ms|min|[smhdw]) ?")

OVERLOAD_WARNING = "this node refused requests as overloaded in the last minute"  # a cause and a remedy follow
CERTIFICATE_WARNING = "the certificate of this node"  # how each warning about it begins


def count_text(count: int, thing: str) -> str:
    """Return how many there are of a thing, for example "1 key" or "1,200 keys"."""
    return f"{count:,} {thing}" if count == 1 else f"{count:,} {thing}s"


def estimate_text(count: int) -> str:
    """Return a rough count with at most two significant digits, for example "~2.7k"."""
    number = float(f"{count:.2g}")
    for unit in ("", "k", "M"):
        if number < 1000:
            return f"~{number:g}{unit}"
        number /= 1000
    return f"~{number:g}G"


def size_text(size: int) -> str:
    """Return a number of bytes as text with a unit, for example "1.6 MB"."""
    number = float(size)
    for unit in ("B", "kB", "MB", "GB"):
        if number < 999.5:  # a larger number would be rounded to 1000
            return f"{number:.0f} {unit}" if unit == "B" or number >= 99.5 else f"{number:.1f} {unit}"
        number /= 1000
    return f"{number:.1f} TB"


def parse_size(text: str) -> int | None:
    """Return the bytes in a text such as "500", "1.5 MB" or "2GiB"; None if it is no size."""
    from decimal import Decimal  # here: few programs need it

    found = _SIZE.fullmatch(text)
    if found is None:
        return None
    number, multiple, is_binary = found.groups()
    factor = (1024 if is_binary else 1000) ** (1 + "KMGT".index(multiple.upper())) if multiple else 1
    return round(Decimal(number) * factor)


def duration_text(seconds: int) -> str:
    """Return an estimated duration as text, for example "12 min"."""
    if seconds < 100:
        return f"{seconds} s"
    return f"{seconds / 60:.0f} min" if seconds < 6000 else f"{seconds / 3600:.1f} h"


def parse_duration(text: str, unit: str = "s") -> float | None:
    """Return a duration as a number of *unit*; None if the text is no duration. Callers check its range.

    A duration is a plain number of that unit, or has units of its own: "30m", "1.5h" or "1h30m".
    """
    if text and not _DURATION_PART.sub("", text):
        return sum(float(number) * UNITS_S[own] for number, own in _DURATION_PART.findall(text)) / UNITS_S[unit]
    try:
        number = float(text)
    except ValueError:
        return None
    return number if math.isfinite(number) else None


def latency_text(ms: float) -> str:
    """Return the duration of a slow request as text, for example "42 ms"."""
    return f"{ms:.0f} ms" if ms < 999.5 else f"{ms / 1000:.1f} s"


def waits_text(waits: Sequence[tuple[str, Sequence[str], int]], error: str | None) -> str:
    """Return the waits of a slow request, for example "replica n2 40 ms, fsync 3 ms". Those below 1 ms are left out."""
    text = ", ".join(" ".join([cause, *nodes, latency_text(us / 1000)]) for cause, nodes, us in waits if us >= 1000)
    return text if error is None else f"{text}; failed: {error}"


def key_text(key: bytes) -> str:
    r"""Return a key as text that is safe on a terminal. Backslashes and all that is not printable become ``\xNN``."""
    return "".join(
        letter if letter.isprintable() and letter != "\\" else letter_text(letter)
        for letter in key.decode(errors="surrogateescape")
    )


def key_label(kind: str, key: bytes) -> str:
    """Do as `key_text`, but say what a key of the DynamoDB gateway holds, for example "orders table #17"."""
    text = key_text(key)
    if kind != "atomic items":
        return text
    if shard := shard_of(key):
        return f"{shard.table} {_SHARD_KINDS.get(shard.kind, 'index/stream')} #{shard.number}"
    return {JANITOR_KEY: "gateway janitor", b"": "list of tables"}.get(key, text)


def letter_text(letter: str) -> str:
    r"""Return the bytes of a character as ``\xNN``."""
    # Python stands these surrogates in for bytes that are not UTF-8. JSON can bring any others.
    errors = "surrogateescape" if "\udc80" <= letter <= "\udcff" else "surrogatepass"
    return "".join(f"\\x{byte:02x}" for byte in letter.encode(errors=errors))


def availability_lines(available: Mapping[str, Mapping[str, int]], partitions: int) -> list[str]:
    """Return the shares of the keys that are served, from ``available_partitions``. They are rounded down."""
    return [
        f"{kind} keys {100 * counts['read'] // partitions}% readable, {100 * counts['write'] // partitions}% writable"
        for kind, counts in available.items()
    ]


def overload_text(status: Mapping[str, Any]) -> str | None:
    """Say what a node has refused lately and what waits for its budget, from its status; None if there is nothing."""
    parts = []
    if (refused := status["refused"])["count"]:
        count, age = count_text(refused["count"], "request"), duration_text(refused["age_s"])
        parts.append(f"{count} refused in the last minute, most recently {age} ago")
    if (budget := status["requests"]["budget"])["waiting_bytes"]:
        size, wait = size_text(budget["waiting_bytes"]), latency_text(budget["wait_ms"])
        parts.append(f"{size} of requests have waited for up to {wait}, with {budget['in_flight']:,} in flight")
    return "; ".join(parts) or None


def garbage_text(status: Mapping[str, Any]) -> str | None:
    """Return the overdue garbage of a node and why it waits, from its status; None if there is none."""
    garbage = status.get("garbage", {})
    kinds = {"tombstones": "tombstone", "expired": "expired value", "unswept": "unchecked record"}
    counts = [count_text(garbage[kind], noun) for kind, noun in kinds.items() if garbage.get(kind)]
    if not counts:
        return None
    text = f"{', '.join(counts)}; the oldest has waited {duration_text(garbage['oldest_ms'] // 1000)}"
    reason = status["tombstones"]["reason"]
    return f"{text} ({reason})" if reason else text


def streaming_text(status: Mapping[str, Any]) -> str | None:
    """Say how far the streams to a node have come and what holds them up, from its status; None: there is no news."""
    progress = status.get("streaming")
    if not progress:
        return None
    received = _received_text(progress)
    if not (names := progress.get("waits_for")):
        return received
    waiting = f"waiting for {', '.join(names)} to return, or to be replaced or removed"
    return waiting if received is None else f"{received}; {waiting}"


def _received_text(progress: Mapping[str, Any]) -> str | None:
    if progress.get("paused"):
        return f"paused because {progress['paused']}. Free some space, add a node, or take the change back"
    if not progress["bytes"]:
        return None
    received = size_text(progress["bytes"])
    if progress["bytes_left"] == 0:
        return f"{received} received, handing over"
    if progress["bytes_left"] is not None:
        received += f" of about {size_text(progress['bytes'] + progress['bytes_left'])}"
    if progress["seconds_left"] is None:
        return f"{received} received, stalled"
    rate, left = size_text(progress["bytes_per_second"]), duration_text(progress["seconds_left"])
    return f"{received} received, {rate}/s, {left} left"


def region_text(region: Mapping[str, Any]) -> str:
    """Return a sentence, without its full stop, about a row of ``regions`` in STATUS."""
    subject = f"Region {region['name']}"
    if region.get("primary"):
        subject += ", the primary,"
    if not region["hosts"]:
        return f"{subject} has no hosts{'' if region.get('primary') else ' yet'}"
    facts = [f"{region['reached']} of {count_text(region['hosts'], 'host')} up"]
    if region["lag_seconds"] is not None:
        facts.append(f"lag {region['lag_seconds']:,.1f} s")
    if region.get("votes") and not region["primary"]:
        facts.append("and it has voting seats in place of the primary")
    if needed := region.get("hosts_needed"):
        until = f"it has {count_text(needed, 'host')}" if region["hosts"] < needed else "its seats have returned"
        facts.append(f"and it serves nothing until {until}")
    return f"{subject} is {'ready' if region['ready'] else 'not ready'}: {', '.join(facts)}"
