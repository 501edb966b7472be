"""What a caller can do about an unavailable read or write, or a missing feed; and commands to paste."""

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from dynafast.errors import UnavailableError
from dynafast.protocol import Op

# In zsh, a word that begins with an equals sign names a program.
_PLAIN_WORD = re.compile(r"[\w@%+:,./-][\w@%+=:,./-]*", re.ASCII)

# One node cannot tell why another is silent, so only ``status`` advises replacing or removing a member.
IF_SILENT = "It may be busy, cut off or down. If that lasts, dynafast status says what to do"

_RETRY = "Retry when more nodes are up"
_STALE = "the read may then miss acknowledged writes"
_UNSEEN = "until the other replicas have the write, reads may miss it"
_DEGRADE = ". To lower the quorum only during an outage, pass degrade=True"
_PARTS = {"replicas": "replicas", "primaries": "primaries", "synced": "synced replicas", "hosts": "distinct hosts"}
_SCOPES = {
    "": "",
    "all-regions": " across regions",
    "other-region": " in another region",
    "own-region": " in this region",
}


class Lack(NamedTuple):
    """What a quorum is short of. Its text goes into an error's message, and its fields into the details.

    Attributes:
        lacks: a key of `_PARTS`.
        scope: a key of `_SCOPES`. It is empty unless the quorum spans regions.
    """

    lacks: str = "replicas"
    scope: str = ""

    def __str__(self) -> str:
        return _PARTS[self.lacks] + _SCOPES[self.scope]

    def details(self) -> dict[str, str]:
        """Return the fields that differ from the usual case."""
        return {name: value for name, value in self._asdict().items() if value != self._field_defaults[name]}


def lack_in(details: Mapping[str, Any]) -> Lack:
    """Return what an ``unavailable`` response says is lacking."""
    return Lack(**{name: details[name] for name in Lack._fields if name in details})


def lacks_primaries(error: UnavailableError) -> bool:
    """Whether there were enough replicas, but too many of them were fallbacks."""
    return lack_in(error.details).lacks == "primaries"


def lacks_own_replica(details: Mapping[str, Any]) -> bool:
    """Whether an unavailable get says that only fallbacks have responded."""
    return details.get("needed") == 1 and lack_in(details).lacks == "primaries"


def advice(error: UnavailableError, op: int, options: Mapping[str, Any]) -> str:
    """Return the advice for a request that has failed with *error*; none if its quorum is not the caller's choice."""
    if op == Op.CHANGE or options.get("atomic"):
        first = "Retry when the members have finished their change" if error.details.get("moving") else _RETRY
        return f"{first}: atomic keys need a majority of their replicas, and have no lower quorum"
    if op not in (Op.GET, Op.PUT, Op.RANGE, Op.SCAN):
        return ""
    names, cost = (("w", "pw", "dw"), _UNSEEN) if op == Op.PUT else (("r", "pr"), _STALE)
    lacks, scope = lack_in(error.details)
    first = "Free disk space" if error.details.get("full") else _RETRY
    if scope == "all-regions":
        first = "Retry when another region can be reached"
    needed, reachable = error.details.get("needed"), error.details.get("reachable")
    if not (isinstance(needed, int) and isinstance(reachable, int) and reachable < needed):
        return first
    if lacks == "primaries" and needed == 1 and not options.get(names[1]):
        return f"{first}: none of the key's own replicas can be reached"
    can_degrade = op != Op.SCAN and (reachable > 0 or (op == Op.PUT and lacks == "primaries"))
    degrade = _DEGRADE if can_degrade else ""
    if lacks == "primaries" and op != Op.RANGE:
        remedy = f"pass {names[1]}={reachable}" if reachable else f"do without {names[1]}"
        return f"{first}, or {remedy}: {cost}{degrade}"
    if lacks == "synced":
        remedy = f"pass dw={reachable}" if reachable else "do without dw"
        return f"{first}, or {remedy}: a power cut may then lose the write{degrade}"
    remedies = []
    if reachable:
        lower = [name for name in names if options.get(name, needed if name == names[0] else 0) > reachable]
        remedies.append(" and ".join(f"{name}={reachable}" for name in lower or names[:1]))
        if op == Op.PUT and scope == "all-regions":
            cost += ", and it is lost if this region is"
        elif op == Op.PUT:
            cost += f", and it is lost if {'one disk fails' if reachable == 1 else f'{reachable} disks fail'}"
    if options.get("sloppy") is False:
        remedies.append("sloppy=True (if a node is up that is no replica of the key)")
    return f"{first}, or pass {' or '.join(remedies)}: {cost}{degrade}" if remedies else first


def without_degrade(text: str) -> str:
    """Return an error's text or advice for a caller who cannot use the option ``degrade``."""
    return text.replace(_DEGRADE, "")


def no_feed(name: str) -> str:
    """Return what to say about a node that runs without the change feed."""
    return f"node {name} keeps no change log: start every node with --feed, for example --feed 24h"


class Blank(str):
    """A word of a command that the user must fill in, such as NAME."""

    __slots__ = ()


def command_line(*words: object) -> str:
    """Return the line that passes exactly these words in bash, zsh and fish. Every command that we print is built here.

    Let it end its message, after a colon, so that no punctuation is pasted with it and no line is broken within it.
    """
    return " ".join(word if isinstance(word, Blank) else _quoted(str(word)) for word in words)


def _quoted(word: str) -> str:
    if _PLAIN_WORD.fullmatch(word):
        return word

    # Unlike in `shlex.quote`, a backslash stands outside the quotes, because fish interprets it within them.
    return "'" + re.sub(r"['\\]", r"'\\\g<0>'", word) + "'"
