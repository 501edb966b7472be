"""Says in plain sentences what is amiss in a cluster, and what waits for what."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from dynafast.text.hosts import collective_names, node_warnings
from dynafast.text.wording import garbage_text, streaming_text
from dynafast.web.outages import outage_warnings

SHOWN_MAX = 50
NODES_MAX = 5  # that a sentence lists, or whose pending work is described

Sentence = dict[str, str]  # "level": bad, wait or note; "text"


def sentences(
    members: Sequence[Mapping[str, Any]], told: Mapping[str, Mapping[str, Any]], cluster: Mapping[str, Any]
) -> list[Sentence]:
    """Return the sentences, the most urgent first, `SHOWN_MAX` at most.

    Args:
        members: the members, as one node knows them.
        told: node name -> what the node tells of itself; silent nodes are missing.
        cluster: the settings of the cluster.
    """
    found: list[Sentence] = []
    for level, texts in (
        ("bad", _bad(members, told, cluster.get("access", ()))),
        ("wait", _waiting(members, told)),
        ("note", iter(cluster["warnings"])),
    ):
        found += [{"level": level, "text": text} for text in texts]
    return found[:SHOWN_MAX]


def _bad(
    members: Sequence[Mapping[str, Any]], told: Mapping[str, Mapping[str, Any]], access: Sequence[str]
) -> Iterator[str]:
    yield from outage_warnings([{**member, "alive": member["name"] in told} for member in members], access)
    own = [row for name, status in told.items() for row in status["members"] if row["name"] == name]
    yield from (f"{names}: {warning}." for names, warning in node_warnings(own))
    for name, status in told.items():
        if damaged := status.get("damaged"):
            yield f"{name} has {count(damaged, 'corrupt record')}, to be repaired from other replicas."


def _waiting(members: Sequence[Mapping[str, Any]], told: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    called = collective_names((hint["target"] for status in told.values() for hint in status.get("hints", ())), members)
    kept: dict[str, list[tuple[str, Mapping[str, Any]]]] = {}  # target -> the nodes that keep writes for it
    for name, status in told.items():
        for hint in status.get("hints", ()):
            kept.setdefault(called[hint["target"]], []).append((name, hint))
    for target, hints in kept.items():
        number = sum(hint["count"] for _, hint in hints)
        keepers = collective_names((name for name, _ in hints), members).values()
        where, why = _listed(list(dict.fromkeys(keepers))), _why(hint["reason"] for _, hint in hints)
        yield f"{count(number, 'write')} for {target} {'waits' if number == 1 else 'wait'} at {where}{why}."
    receivers_first = sorted(told, key=lambda name: not told[name].get("moving"))
    busy = [work for name in receivers_first if (work := list(_work(name, told[name])))]
    for work in busy[:NODES_MAX]:
        yield from work
    if len(busy) > NODES_MAX:
        yield f"Work is also pending on {count(len(busy) - NODES_MAX, 'other node')}."
    tombstones = [status["tombstones"] for status in told.values() if "tombstones" in status]
    if (why := _why(row["reason"] for row in tombstones)) and not any(map(garbage_text, told.values())):
        queued = count(sum(row["waiting"] for row in tombstones), "deleted key")  # each key has one leader
        yield f"At least {queued} cannot be garbage collected yet{why}."


def _work(name: str, status: Mapping[str, Any]) -> Iterator[str]:
    if moving := status.get("moving"):
        why = _why(row["waiting"] for row in status["transfers"])
        yield f"{count(moving, 'partition')} {'is' if moving == 1 else 'are'} on the way to {name}{why}."
    if progress := streaming_text(status):
        yield f"Streaming to {name}: {progress}."
    if dropping := status.get("dropping"):
        yield f"{name} will delete {count(dropping, 'partition')} once their new owners have them."
    if differ := status.get("differ"):
        yield f"In {count(len(differ), 'partition')} a replica differed from that of {name}, and is being repaired."
    if backlog := garbage_text(status):
        yield f"Garbage backlog of {name}: {backlog}."


def _why(reasons: Iterable[str | None]) -> str:
    """Return the first reason in brackets; "" if there is none."""
    return next((f" ({reason})" for reason in reasons if reason), "")


def _listed(names: Sequence[str]) -> str:
    if len(names) > NODES_MAX:
        names = [*names[:NODES_MAX], f"{len(names) - NODES_MAX} more"]
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)


def count(number: int, what: str) -> str:
    """Return a number with its noun: "1 write", "2,000 writes"."""
    return f"{number:,} {what}{'' if number == 1 else 's'}"
