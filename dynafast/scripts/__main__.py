"""Runs scripts: requests come in by the standard input, answers go out by the standard output.

Each is a CBOR array after its size as four bytes. A request has the fields of a `Run`, then the time.
May not: outlive its node, which closes the input, nor take longer than `LIMIT_S` for a script: then the system
ends it.
"""

import signal
import sys

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.steps import Run
from dynafast.scripts import LIMIT_S
from dynafast.scripts.lua import run_script


def main() -> None:
    """Answer requests until the input ends."""
    requests, answers = sys.stdin.buffer, sys.stdout.buffer
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # of a terminal, for the node
    while head := requests.read(4):
        *fields, now = loads(requests.read(int.from_bytes(head, "big")))
        signal.setitimer(signal.ITIMER_REAL, LIMIT_S)  # nothing else could stop a library function of Lua
        answer = dumps(run_script(Run(*fields), now))
        signal.setitimer(signal.ITIMER_REAL, 0)
        answers.write(len(answer).to_bytes(4, "big") + answer)
        answers.flush()


if __name__ == "__main__":
    main()
