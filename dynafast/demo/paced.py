"""The last step of ``dynafast demo``: a steady load while one node freezes and another is killed, and its verdict.

The latency depends on what else the machine does, so a missed SLA is only reported. A failed request or a lost write
fails the demo.
"""

from collections.abc import Iterator

from dynafast import Client
from dynafast.demo.steps import Outcome, Teller
from dynafast.errors import DynafastError
from dynafast.load.sla import Sla
from dynafast.testing import Cluster, LoadResult, run_load

PROMISE = Sla(99.9, 300)  # that of the Dynamo paper
RATE = 250  # requests a second
SECONDS, WARMUP_S = 8, 1
FREEZE_AT_S, RESUME_AT_S, KILL_AT_S = 1.0, 3.0, 5.0
TIMEOUT_S = 15.0
BACKLOG_S = 120.0  # how long a machine that cannot keep the rate gets to finish the load
PRODUCTS = [b"product/%d" % number for number in range(100)]


class Shoppers:
    """Reads products and writes carts in turn. Every value is its key, and each cart is written once."""

    def __init__(self, client: Client, outcome: Outcome) -> None:
        self._client, self._outcome = client, outcome
        self._carts: list[bytes] = []  # those that were acknowledged

    def fill(self) -> None:
        """Write the products."""
        for key in PRODUCTS:
            self._client.put(key, key, overwrite=True, w=3)

    def visit(self, number: int) -> None:
        """Make one request. Note a failure in the outcome, since the load does not count those of its warm-up."""
        try:
            if number % 2:
                key = b"cart/%d" % number
                self._client.put(key, key, overwrite=True)
                self._carts.append(key)
            else:
                self._compare(PRODUCTS[number // 2 % len(PRODUCTS)])
        except DynafastError as error:
            self._outcome.failed.append(f"paced request {number}: {error}")
            raise

    def check_carts(self) -> int:
        """Read all acknowledged carts back, and return their number. The replicas must have converged."""
        for key in self._carts:
            self._compare(key)
        return len(self._carts)

    def _compare(self, key: bytes) -> None:
        if (values := self._client.get(key).values) != [key]:
            self._outcome.mismatches.append(f"{key.decode()}: the cluster has {values or 'nothing'}")


def run_paced_load(cluster: Cluster, teller: Teller, outcome: Outcome) -> list[str]:
    """Run the load, restore the cluster, and return the lines of the verdict. *outcome* must have no failure yet."""
    frozen, killed, *_ = (node for node in cluster.nodes if node.running)
    faults = f"{frozen.name} freezes for {RESUME_AT_S - FREEZE_AT_S:g} s and {killed.name} is killed"
    teller.say(f"a steady load for {SECONDS} s, while {faults}")
    events = {FREEZE_AT_S: frozen.pause, RESUME_AT_S: frozen.resume, KILL_AT_S: killed.kill}
    try:
        with cluster.client(timeout=TIMEOUT_S) as client:
            shoppers = Shoppers(client, outcome)
            shoppers.fill()
            result = run_load(
                shoppers.visit, rate=RATE, seconds=SECONDS, warmup=WARMUP_S, events=events, timeout=BACKLOG_S
            )
            if not killed.running:
                killed.start()
            cluster.wait_until_up()
            cluster.wait_until_clean()
            carts = shoppers.check_carts()
    except DynafastError as error:
        outcome.failed.append(f"paced load: {error}")
        return []
    heading = f"the files were sent at full speed. At {RATE} small requests a second, while {faults}:"
    return [heading, *verdict(result, outcome, carts)]


def verdict(result: LoadResult, outcome: Outcome, carts: int) -> Iterator[str]:
    """Yield the verdicts on the writes and on the SLA. Add failures that `Shoppers` cannot see to *outcome*."""
    if result.failed and not outcome.failed:
        outcome.failed.append(f"paced load: {result.failed:,} requests did not succeed: {dict(result.errors)}")
    if outcome.ok:
        yield f"no request failed, and all {carts:,} writes were read back."
    if result.problems or outcome.mismatches:
        yield f"SLA {PROMISE} not shown. {' '.join(result.problems) or 'The cluster returned wrong values.'}"
    else:
        yield PROMISE.judge(result.latency, result.failed).text
