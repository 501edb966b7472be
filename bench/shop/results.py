"""What the visitors have seen, as figures, tables and missed targets."""

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import Any

from bench.output import table
from bench.shop.outages import KILLED, OUTAGES, SICK_S, Outage
from bench.shop.stores import Dynafast, DynafastAlone
from bench.shop.visitors import Visitor

SLOW_S = 0.3  # the paper's limit
HARM = ("lost logins", "revived logins", "wrong carts")
HEAD = ("fault", "store", "pages", "failed", "failed later", "slow", "stale", "p99 ms", "logins", *HARM)

Row = Mapping[str, Any]


def metrics(visitors: Sequence[Visitor], outage: Outage, began: float, ended: float) -> dict[str, object]:
    """Count what the visitors saw, around a fault that lasted from *began* to *ended*."""
    pages = [page for visitor in visitors for page in visitor.pages]
    logins = [login for visitor in visitors for login in visitor.logins]
    failed_at = sorted(page.began - began for page in pages if page.failed)
    settled = sorted(page.seconds for page in pages if began + SICK_S <= page.began < ended)
    return {
        "pages": len(pages),
        "failed": len(failed_at),
        "failed later": sum(at >= outage.grace_s for at in failed_at) if outage.grace_s else None,
        "last failure s": max(failed_at, default=None),
        "slow": sum(page.seconds > SLOW_S and not page.failed for page in pages),
        "stale": sum(visitor.stale_pages for visitor in visitors),
        "p99 ms": 1000 * settled[math.ceil(0.99 * len(settled)) - 1] if settled else None,
        "logins": len(logins),
        "lost logins": sum(login.lost for login in logins),
        "revived logins": sum(login.revived for login in logins),
        "wrong carts": sum(login.wrong_cart for login in logins),
    }


def missed_targets(rows: Sequence[Row]) -> Iterator[str]:
    """Yield each target that dynafast has missed. A sick machine's latency is judged if a dead one's was measured."""
    found = {(row["fault"], row["store"]): row for row in rows}
    dead_ms = found.get((KILLED.title, Dynafast.name), {}).get("p99 ms")
    for outage, store in product(OUTAGES, (Dynafast, DynafastAlone)):
        if (row := found.get((outage.title, store.name))) is None:
            continue
        counts = list(HARM)
        if store.writes_alone or not outage.needs_degrade:
            counts.insert(0, "failed later" if outage.grace_s else "failed")
        for name in counts:
            if row[name]:
                yield f"{outage.title}: {row[name]} {name}, and the target is none"
        if outage.sick and dead_ms:
            p99_ms = row["p99 ms"] or math.inf
            limit_ms = max(2 * dead_ms, dead_ms + 20)
            if p99_ms > limit_ms:
                yield f"{outage.title}: the p99 is {p99_ms:.1f} ms; the target is at most {limit_ms:.1f} ms"


def details(rows: Sequence[Row]) -> str:
    """Return all figures as a table."""
    return table(HEAD, [[row[name] for name in HEAD] for row in rows])
