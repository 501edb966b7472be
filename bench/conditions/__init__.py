"""Faults and slow disks, which several benchmarks impose on their servers."""
