"""Where the ``--redis`` port deliberately differs from Redis 7.0.

The reference page shows this list. The differential test excuses a different reply only by naming one of its entries.
"""

from typing import NamedTuple

from dynafast.protocol.limits import COLLECTION_MAX, MEMBERS_MAX_COUNT


class Difference(NamedTuple):
    """One difference. If it shows as an error reply, *refusal* is a regular expression that finds that reply."""

    text: str
    refusal: str | None = None


DIFFERENCES = {
    "one key": Difference(
        "Only one key is changed atomically. A transaction, `MSET`, and `SUNION`, `ZUNION` and their variants take one"
        " key, unless the node runs them [key by key](redis.md#several-keys). `MGET`, `DEL`, `UNLINK`, `EXISTS` and"
        " `TOUCH` handle their keys one by one. `MSETNX`, `WATCH`, `LMOVE`, `RPOPLPUSH`, `LMPOP`, `ZMPOP`, `SORT` and"
        " scripts always take one key. A script, and a transaction after `WATCH`, may use no other key.",
        "several keys (cannot be changed atomically|are not atomic together)|no other key",
    ),
    "transactions": Difference(
        "`SELECT`, `AUTH`, `HELLO`, `SCRIPT`, `PUBSUB`, subscriptions, and commands on all keys such as `KEYS` and"
        " `FLUSHDB` cannot be queued after `MULTI`. Commands without keys, such as `PUBLISH`, run after those with"
        " keys.",
        "cannot be part of a transaction",
    ),
    "watch": Difference(
        "`EXEC` after `WATCH` of a missing key also returns null if tombstones were garbage collected in between and"
        " the key has none, because nothing then shows whether it was created and deleted. Retry as after any conflict."
    ),
    "scripts": Difference(
        "A script that raises an error changes nothing, whereas Redis keeps its earlier writes. Scripts get RESP2"
        " replies, have no `struct`, `cmsgpack` or `bit`, and can call only commands on their key, `TIME`, `PING` and"
        " `ECHO`. A number beyond 64 bits is returned as the nearest integer that fits.",
        "a script may use commands on its key",
    ),
    "sizes": Difference(
        f"Keys cannot be empty, and there are smaller limits: above all {MEMBERS_MAX_COUNT} members and"
        f" {COLLECTION_MAX // 1024} KiB for a collection. A command that would exceed a limit changes nothing.",
        r"(must|may) have (at most|1 to) \d+",
    ),
    "order": Difference(
        "Where Redis promises no order, as for `SMEMBERS`, `HGETALL` and `KEYS`, the order differs. `COUNT` does not"
        " limit a page of a scan, and `HSCAN`, `SSCAN` and `ZSCAN` return the whole collection at once."
    ),
    "far expiry": Difference("An expiry after the year 10889 is stored as that year."),
    "zero": Difference("A score of `-0` is stored as `0`."),
    "server": Difference(
        "`INFO`, `CONFIG GET`, `COMMAND`, `HELLO`, `CLIENT`, `ROLE` and `SENTINEL` describe dynafast. `AUTH` takes a"
        " token, and succeeds on a node without access control. `PUBLISH` counts the subscribers of its own node."
        " `SLOWLOG` lists the operations on single keys that commands consist of, with their waits in place of values."
    ),
}
