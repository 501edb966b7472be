"""Rate and latency with the workloads of applications, and as cluster and data grow."""
