"""The mirror's part of ``python -m bench feed``: its memory and rate while it copies all keys into a new standby.

It is stopped after `LIMIT_S`, and then has had a backlog throughout. The figures per key count the keys copied so far.
"""

import re
import subprocess
import sys
import time
from tempfile import TemporaryFile

from bench.load import LoadError
from bench.machine import cpu_s, peak_mb
from dynafast.testing import Cluster

LIMIT_S = 85.0
LOOK_S = 0.05


def measure(cluster: Cluster, keys: int) -> dict[str, float]:
    """Mirror a cluster with at least so many keys into three new nodes."""
    with Cluster(3) as standby, TemporaryFile() as output:
        places = ["--at", ",".join(cluster.addresses), "--to", ",".join(standby.addresses)]
        nodes = [node.pid for node in standby.nodes if node.pid]
        begun, used, peak, own, size = time.monotonic(), cpu_s(nodes), 0.0, 0.0, 0
        command = [sys.executable, "-m", "dynafast", "mirror", "--once", *places]
        with subprocess.Popen(command, stdout=output, stderr=output) as process:
            while process.poll() is None:  # the peak that `wait4` reports would include that of this process
                peak, own = max(peak, peak_mb(process.pid)), max(own, cpu_s([process.pid]))
                if size != (size := output.tell()) and time.monotonic() - begun > LIMIT_S:  # it has just told its count
                    process.terminate()
                time.sleep(LOOK_S)
        seconds, used = time.monotonic() - begun, cpu_s(nodes) - used
        output.seek(0)
        said = output.read().decode()
    copied = max((int(count.replace(",", "")) for count in re.findall(r"([\d,]+) changes applied", said)), default=0)
    if process.returncode > 0 or copied < (1 if process.returncode else keys):
        raise LoadError(f"the mirror has failed: {said}")
    return {
        "peak_mb": peak,
        "keys_copied": copied,
        "keys_per_s": copied / seconds,
        "mirror_cpu_us_per_key": 1e6 * own / copied,
        "standby_cpu_us_per_key": 1e6 * used / copied,
    }
