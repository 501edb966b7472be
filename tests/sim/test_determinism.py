"""One seed, one run: the same to the last event, in any process."""

import json
import os
import subprocess
import sys

from dynafast.sim.draw import named_faults
from dynafast.sim.registry import play
from dynafast.sim.run import simulate

FAULTS = {2: "all", 3: "network,disks", 5: "operators,kill", 6: "stop"}  # by seed


def digests():
    runs = [simulate(seed, ops=200, faults=named_faults(faults)) for seed, faults in FAULTS.items()]
    assert [run.violation for run in runs] == [None] * len(runs)
    return [run.digest for run in runs] + [play("join-and-leave-at-once")[1]]


def test_runs_in_a_used_process_are_those_of_a_fresh_one_with_another_hash_seed():
    hash_seed = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    fresh = subprocess.check_output([sys.executable, __file__], env={**os.environ, "PYTHONHASHSEED": hash_seed})
    simulate(0, nodes=3, ops=20)
    here = digests()
    assert here == json.loads(fresh)
    assert len(set(here)) == len(here)


if __name__ == "__main__":
    json.dump(digests(), sys.stdout)
