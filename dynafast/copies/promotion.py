"""Promotes a standby: shuts out its mirror, repairs its DynamoDB tables, and then lets clients write.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from dynafast.client.calls import Call
from dynafast.copies.jobs import Job, of_target
from dynafast.copies.operations import new_context, perform
from dynafast.copies.pipeline import Meter
from dynafast.copies.sources import definitions
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol.standby import ClusterRole, Phase

REPAIR_TRIES = 3


def promote(meter: Meter, lost: Callable[[str], object], *, accept_loss: bool) -> Job[tuple[ClusterRole, int]]:
    """Promote the target. Return its role and time when its mirror was shut out; `Phase.PRIMARY`: it was no standby.

    *lost* is given a clause about each thing that the cluster lacks of its source, apart from the latest writes.
    """
    role, now = yield from of_target(partial(Call.begin_promotion, accept_loss=accept_loss))
    if role.phase == Phase.PRIMARY:
        return role, now
    if role.horizon and (yield from of_target(partial(definitions, prefix=b""))):  # without one, no mirror has written
        failures = yield from repair(meter, lost, role)
        for table, cause in failures.items():
            lost(f"table {table} could not be repaired: {cause}")
        if failures and not accept_loss:
            raise RefusedError("the promotion is not finished: run it again, or add --accept-loss", code="would-lose")
    yield from of_target(partial(Call.end_promotion, role=role))
    if not role.complete:
        lost("its full copy was unfinished: keys may be missing, stale or undeleted")
    elif not role.swept:
        lost("a node was down or behind after its last full copy, and may bring back keys that the source had deleted")
    return role, now


def repair(meter: Meter, lost: Callable[[str], object], role: ClusterRole | None = None) -> Job[dict[str, str]]:
    """Make half-copied tables whole. Return those that failed, each with the cause.

    *role* is that of a standby which is being promoted. No gateway can write to it meanwhile.
    """
    from dynafast.dynamodb.repair import repair_tables  # here: it needs an extra

    def attempt() -> Job[dict[str, str]]:
        if role is not None:
            yield from of_target(partial(Call.admit, role=role))
        return (yield from perform(repair_tables((yield from new_context()), meter.add, lost)))

    for _ in range(REPAIR_TRIES - 1):
        with suppress(DynafastError):  # a node has restarted, say, and forgotten that this client may write
            if not (yield from attempt()):
                return {}
    return (yield from attempt())
