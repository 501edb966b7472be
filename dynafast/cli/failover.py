"""``dynafast remove --failover``: continues with the copies in another region, after the loss of the primary."""

from functools import partial
from typing import Any

from dynafast import Client
from dynafast.cli.http import needing
from dynafast.cli.importing import TABLE_PACKAGES
from dynafast.cli.output import print_text, warn
from dynafast.cli.pasting import cluster_command
from dynafast.cli.progress import reporting
from dynafast.copies.driver import run
from dynafast.copies.failover import fail_over
from dynafast.copies.pipeline import Meter


def run_failover(client: Client, name: str, timeout: float, *, as_json: bool) -> dict[str, Any]:
    """Remove the node or host *name*, and say how far the failover has come. Return the fields for ``--json``."""
    tell = partial(print_text, err=as_json)
    with needing(TABLE_PACKAGES), reporting() as progress:
        outcome = run(fail_over(name, Meter("repair tables", progress), tell, warn, timeout), target=client)
    if outcome.remaining:
        command = cluster_command("remove", outcome.remaining[0], "--failover")
        tell(f"The failover also needs the removal of {', '.join(outcome.remaining)}. Continue with: {command}")
    else:
        tell(f"The failover is finished: atomic keys vote in region {' and '.join(outcome.voting)}.")
    return {**outcome.removal, "remaining": outcome.remaining, "voting": outcome.voting}
