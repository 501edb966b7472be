"""Mutates what simulated nodes send each other. This reaches responses and gossip, and opens no socket.

Nodes trust their peers, so a wrong message may lose data, and the simulator's checks may fail. But no node may raise.
"""

import re
from collections import Counter, defaultdict
from random import Random
from unittest.mock import patch

from dynafast._ext.codec import FrameReader, frame
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.machines.host import Process
from dynafast.sim.run import Simulation, simulate
from tests.fuzz.node import mutated_message

NODE_CODE = re.compile(r"dynafast/(core|shell|storage)/|_ext/(request|wire)/")


def fuzz(seed: int, count: int = 300) -> Counter:
    """Run a seed with *count* client operations, and count the mutated messages by operation."""
    rng, outcomes = Random(seed), Counter()
    readers, received, begin_faults = defaultdict(FrameReader), Process.received, Simulation.begin_faults
    share = 0.0

    def begin(sim):
        nonlocal share
        share = rng.choice([0.02, 0.1])
        begin_faults(sim)

    def garble(process, end, data):
        if isinstance(end.far.owner, Process) and not process.paused:  # a paused one gets the bytes again later
            messages = readers[end].feed(data)
            for at, message in enumerate(messages):
                if rng.random() < share:
                    messages[at] = mutated_message(message, rng)
                    outcomes[Op(message[0]).name] += 1
            data = b"".join(map(frame, messages))
        received(process, end, data)

    unchecked = dict.fromkeys(("watch_margin", "liveness", "last_trial"), nothing)
    with patch.object(Process, "received", garble), patch.multiple(Simulation, begin_faults=begin, **unchecked):
        violation = simulate(seed, ops=count, workloads=rng.choice([[], [], ["feed"], ["backup"]])).violation
    if violation is not None and violation.invariant == "core-raises-nothing":
        below_simulator = violation.detail.rpartition("dynafast/sim/")[2]
        assert not NODE_CODE.search(below_simulator), below_simulator
    return outcomes
