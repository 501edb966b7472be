"""The injected bugs of the limits on prefixes."""

from dynafast.core.redis import transactions
from dynafast.core.redis.execution import admit_jobs, run
from dynafast.core.redis.session import Session
from dynafast.core.redis.steps import Steps
from dynafast.sim.bugs.patches import Bug, instead
from dynafast.sim.workloads.tenants import REFUSED_IS_UNWRITTEN


def _execute_then_admit(session: Session) -> Steps:
    try:
        replies = yield from run(session, session.queue, session.watch)
        if session.connection.gate is not None:
            admit_jobs(session.connection.gate, session.queue)
    finally:
        session.end_transaction()
    return transactions.NULL_ARRAY if replies is None else replies


BUGS = {
    "limit-follows-write": Bug(
        "transaction-of-a-read-only-tenant",
        (REFUSED_IS_UNWRITTEN,),
        instead(transactions, "_execute", _execute_then_admit),
    ),
}
