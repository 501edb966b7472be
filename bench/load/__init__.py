"""The load generator, as other benchmarks use it.

    from bench.load import Workload, fill, native, run

    target = native(["127.0.0.1:7411"], r=2)
    workload = Workload(records=10_000, reads=50, updates=50)
    fill(target, workload)
    result = run(target, workload, connections=50, seconds=10)  # closed loop: as fast as answers come
    result = run(target, workload, connections=50, paces=[(10, 2000)])  # open loop: 2,000 requests/s for 10 s
    print(result.rate, result.all.ms(99.9), result.failed)

The generator is that of ``dynafast bench``, in `dynafast.load`. ``bench/_ext`` adds the protocols of other stores.
"""

from bench.load.run import Result, fill, run
from bench.load.target import atomic, etcd, native, nats, owners, resp
from dynafast.load.errors import LoadError
from dynafast.load.histogram import Histogram
from dynafast.load.result import Tick
from dynafast.load.target import Target
from dynafast.load.workload import YCSB, Workload

__all__ = [
    "YCSB",
    "Histogram",
    "LoadError",
    "Result",
    "Target",
    "Tick",
    "Workload",
    "atomic",
    "etcd",
    "fill",
    "native",
    "nats",
    "owners",
    "resp",
    "run",
]
