"""Redis commands on an atomic key with a number in it, and how they enter into its history."""

from dynafast.sim.checks.atomic import Operation
from dynafast.sim.workloads.redis import UNKNOWN

VERBS = ("read", "put", "take", "add", "lock")
NIL = b"$-1\r\n"


class AtomicCommand:
    """One of the `VERBS` with a *number*. *operation* says who sends it and when, and joins the *operations*."""

    def __init__(self, operations: list[Operation], verb: str, key: bytes, number: int, operation: Operation) -> None:
        value = b"%d" % number
        operation.kind, self.words = {
            "read": ("get", [b"GET", key]),
            "put": ("set", [b"SET", key, value]),
            "take": ("delete", [b"GETDEL", key]),
            "add": ("add", [b"INCRBY", key, value]),
            "lock": ("set", [b"SET", key, value, b"NX"]),
        }[verb]
        if value in self.words:
            operation.value = value
        if verb == "lock":
            operation.expected = (None,)
        self._operations = operations
        self._operation = operation
        operations.append(operation)

    def end(self, reply: bytes, now_ns: int) -> str:
        """Enter the reply, and return ``ok``, ``uncertain`` or ``refused``."""
        operation = self._operation
        if reply.startswith(UNKNOWN) and operation.kind != "get":
            operation.given_up_ns = now_ns
            return "uncertain"
        if reply.startswith(b"-"):
            self._operations.remove(operation)
            return "refused"
        found = None if reply == NIL else reply.split()[-1]
        operation.ended_ns = now_ns
        operation.outcome = "conflict" if operation.kind == "set" and found is None else "ok"
        if operation.kind == "get":
            operation.value = found
        elif operation.kind == "delete":
            operation.expected = (found,)
            operation.result = found is not None
        elif operation.kind == "add":
            operation.result = int(reply[1:])
        return "ok"
