"""What the user of a benchmark has asked for. Errors name the options of ``dynafast bench``."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from math import ceil
from typing import Any

from dynafast.errors import ConfigError
from dynafast.load.sla import Sla
from dynafast.load.workload import Workload

PREFIX = "dynafast-bench/"
PREFIX_MAX = 200
SIZE_MAX = 1 << 20  # leaves space for siblings in one frame
RATE_MAX = 10_000_000
SECONDS_MAX = 7 * 24 * 3600
CLOSED_CONCURRENCY = 50
OPEN_CONCURRENCY = 1000  # for each process; a node takes 1,024 requests on one connection
IN_FLIGHT_MAX = 64 << 20  # bytes of values, by default


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of a benchmark. Raises `ConfigError` if they do not go together.

    Attributes:
        workload: the requests. Its own prefix is not used.
        prefix: what the fresh prefix of the keys begins with.
        quorums: options of each request: r, pr, w, pw, dw and sloppy.
        rate: requests per second; None: a closed loop. With *find_rate*, the highest rate to try.
        find_rate: whether to search for the highest rate that meets the *slas*.
        concurrency: the most requests in flight; None: a default.
        connections: of each of the *processes* to each node.
    """

    workload: Workload
    prefix: str = PREFIX
    quorums: Mapping[str, Any] = field(default_factory=dict)
    slas: tuple[Sla, ...] = ()
    rate: int | None = None
    find_rate: bool = False
    seconds: float = 10.0
    warmup: float = 1.0
    concurrency: int | None = None
    connections: int = 4
    processes: int = 1

    def __post_init__(self) -> None:
        if not (0.1 <= self.seconds <= SECONDS_MAX and 0 <= self.warmup <= SECONDS_MAX):
            raise ConfigError(f"--seconds must be from 0.1, and --warmup from 0, to {SECONDS_MAX} (a week)")
        if len(os.fsencode(self.prefix)) > PREFIX_MAX or not self.prefix.isprintable():
            raise ConfigError(f"--prefix must be printable text of at most {PREFIX_MAX} bytes")
        if self.workload.size_max > SIZE_MAX:
            raise ConfigError(f"--size must be at most {SIZE_MAX}")
        if self.workload.counters and self.quorums:
            raise ConfigError(f"--{min(self.quorums)} does not apply to counters, which always use a majority")
        if self.concurrency is not None and self.concurrency < self.processes:
            raise ConfigError("--concurrency must be at least --processes")
        if self.find_rate and not self.slas:
            raise ConfigError("--find-rate needs a target: add one such as --sla p99.9=50ms")
        if self.find_rate and self.rate_min > (self.rate or RATE_MAX):
            raise ConfigError(
                f"the SLA's percentile needs {self.rate_min:,} requests a second or more: raise --seconds or --rate"
            )

    @property
    def rate_min(self) -> int:
        """The lowest rate at which a load has enough requests for all SLAs."""
        return ceil(max((sla.requests_min for sla in self.slas), default=1) / self.seconds)

    def concurrency_at(self, rate: float | None) -> int:
        """Return the most requests in flight for a load at this rate."""
        usual = OPEN_CONCURRENCY * self.processes if rate else CLOSED_CONCURRENCY
        return self.concurrency or min(usual, IN_FLIGHT_MAX // self.workload.size_max)
