"""The load generator, and the benchmark that ``dynafast bench`` runs with it. This is not a public API.

`generator` runs a `plan` in `worker` processes, whose loop is compiled and needs Linux. `benchmark` wraps that in what
makes it safe on a cluster with real data. `dynafast.testing` shares `histogram` and `sla`.
"""
