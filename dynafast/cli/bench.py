"""``dynafast bench``: measures the rate and the latency of a cluster, and checks an SLA."""

import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from dynafast import Client, __version__
from dynafast.cli.addresses import all_addresses
from dynafast.cli.data import quorum_options
from dynafast.cli.durations import Duration
from dynafast.cli.main import Exit
from dynafast.cli.options import connection_options, json_option, open_client
from dynafast.cli.output import note, print_json, print_table, print_text
from dynafast.cli.progress import Draw, progress_bar
from dynafast.errors import ConfigError
from dynafast.load import page
from dynafast.load.benchmark import Benchmark, check_platform
from dynafast.load.outcome import HEADER, Outcome
from dynafast.load.settings import CLOSED_CONCURRENCY, OPEN_CONCURRENCY, PREFIX, RATE_MAX, Settings
from dynafast.load.sla import Sla
from dynafast.load.workload import DISTRIBUTIONS, WORKLOADS
from dynafast.text.wording import count_text

LINE_S = 5.0  # between two lines of progress, where there is no terminal
_QUORUMS = ("r", "pr", "w", "pw", "dw", "sloppy")


@click.command(context_settings={"show_default": True})
@click.option(
    "--at",
    metavar="[tls://]HOST:PORT",
    multiple=True,
    callback=all_addresses,
    help="A node of the cluster. For several, use commas. Default: a temporary cluster, even if DYNAFAST_AT is set.",
)
@click.option(
    "--rate",
    metavar="N",
    type=click.IntRange(1, RATE_MAX),
    help="Requests per second, each timed from when it was due. Default: as fast as responses come.",
)
@click.option("--sla", metavar="pP=TIME", multiple=True, help="A target such as p99.9=300ms. Repeat it for several.")
@click.option("--find-rate", is_flag=True, help="Search for the highest rate that meets the SLA, up to any --rate.")
@click.option("--seconds", type=Duration(), default=10.0, help="The length of each load.")
@click.option("--warmup", type=Duration(), default=1.0, help="The load before that, which does not count.")
@click.option(
    "--workload",
    metavar="NAME",
    type=click.Choice(list(WORKLOADS), case_sensitive=False),
    default="a",
    help="One of YCSB's a to f, or sessions, carts, views (counters) or counters (atomic keys).",
)
@click.option("--records", default=10_000, help="Keys or items to write before the load.")
@click.option("--size", metavar="BYTES[-BYTES]", help="The size of values. Default: that of the workload.")
@click.option("--distribution", type=click.Choice(DISTRIBUTIONS), help="How keys are chosen. Default: by workload.")
@click.option("--prefix", default=PREFIX, help="Keys begin with this and a random part. Match your token's prefix.")
@quorum_options
@click.option(
    "--concurrency",
    metavar="N",
    type=click.IntRange(1, 100_000),
    help=f"The most requests in flight. Default: {CLOSED_CONCURRENCY}, or with a rate {OPEN_CONCURRENCY} per process.",
)
@click.option("--processes", metavar="N", type=click.IntRange(1, 64), default=1, help="Processes that send requests.")
@click.option(
    "--connections", metavar="N", type=click.IntRange(1, 256), default=4, help="From each process to each node."
)
@click.option("--nodes", metavar="N", type=click.IntRange(1, 16), default=3, help="Nodes of the temporary cluster.")
@click.option("--tls", is_flag=True, help="Let the temporary cluster use TLS.")
@click.option("--html", type=click.Path(dir_okay=False, path_type=Path), help="Also write a page with charts.")
@json_option
@connection_options()
def bench(
    *, at: tuple[str, ...], nodes: int, tls: bool, timeout: float, html: Path | None, as_json: bool, **options: Any
) -> None:
    """Measure rate and latency, and check an SLA.

    Without --at, it starts a temporary cluster. It writes only keys under a fresh prefix, and deletes them afterwards.
    Failed and unsent requests count as too slow. The exit status is 7 if an SLA was missed or a value was wrong, and
    without an SLA if any request failed. Ctrl-C ends the load, and prints what it has measured so far.
    """
    check_platform()
    settings = _settings(**options)
    _check_cluster_options(has_cluster=bool(at))
    if html is not None:
        _check_writable(html)
    where = ", ".join(at) or f"a temporary cluster of {count_text(nodes, 'node')}"
    description = f"Workload {options['workload']} ({settings.workload.description}) on {where}."
    with open_client(at, timeout) if at else _temporary(nodes, timeout, tls=tls) as client, _Terminal() as terminal:
        print_text(description, err=True)
        benchmark = Benchmark(client, settings, terminal)
        with _gentle_signals(benchmark):
            outcome = benchmark.run(clean_up=bool(at))
    if as_json:
        print_json(outcome.json() | {"cleanup_error": benchmark.cleanup_error})
    else:
        _print(outcome)
    if html is not None:
        _write_page(html, outcome, description)
    if outcome.is_interrupted:
        raise KeyboardInterrupt
    if not outcome.met:
        click.get_current_context().exit(Exit.SLA_MISSED)
    if benchmark.cleanup_error:
        click.get_current_context().exit(Exit.UNKNOWN)


def _settings(
    *, workload: str, records: int, size: str | None, distribution: str | None, sla: tuple[str, ...], **options: Any
) -> Settings:
    chosen = replace(WORKLOADS[workload], records=records, keys=distribution or WORKLOADS[workload].keys)
    if size is not None:
        if chosen.counters or chosen.lanes:
            raise ConfigError("--size does not apply to counters: leave it out")
        chosen = chosen.sized(size)
    quorums = {name: value for name in _QUORUMS if (value := options.pop(name)) is not None}
    return Settings(workload=chosen, quorums=quorums, slas=tuple(map(Sla.parse, sla)), **options)


def _check_cluster_options(*, has_cluster: bool) -> None:
    source = click.get_current_context().get_parameter_source
    for name in ("nodes", "tls") if has_cluster else ("ca", "token"):
        if source(name) is ParameterSource.COMMANDLINE:
            remedy = "a temporary cluster: leave it out" if has_cluster else "an existing cluster: name that with --at"
            raise ConfigError(f"--{name} is for {remedy}")
    if not has_cluster and os.environ.get("DYNAFAST_AT"):
        note("DYNAFAST_AT is ignored: only --at selects a cluster to load.")


def _check_writable(path: Path) -> None:
    if not os.path.isdir(path.parent) or not os.access(path if os.path.exists(path) else path.parent, os.W_OK):
        raise ConfigError(f"--html: {path} cannot be written. Choose a file in a directory that you may write to")


@contextmanager
def _temporary(nodes: int, timeout: float, *, tls: bool) -> Iterator[Client]:
    from dynafast.testing import Cluster  # here: it imports pytest, if that is installed

    note(f"Starting {count_text(nodes, 'node')} on this machine.")
    with Cluster(nodes, keys=tls) as cluster, cluster.client(timeout=timeout) as client:
        yield client


@contextmanager
def _gentle_signals(benchmark: Benchmark) -> Iterator[None]:
    """Let a signal end the load but not the cleanup. Only a further Ctrl-C ends that too."""

    def interrupt(number: int, _frame: object) -> None:
        if benchmark.is_interrupted and number == signal.SIGINT:
            raise KeyboardInterrupt
        benchmark.is_interrupted = True

    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:
                stack.callback(signal.signal, number, signal.signal(number, interrupt))
        yield


class _Terminal(ExitStack):
    """Shows progress on stderr. It ignores errors, since a closed pipe or terminal must not prevent the cleanup."""

    def __init__(self) -> None:
        super().__init__()
        self._bar: tuple[str, Draw] | None = None
        self._shown_at = time.monotonic()

    def say(self, line: str) -> None:
        with suppress(OSError):
            self._bar, self._shown_at = None, time.monotonic()
            self.close()
            note(line)

    def progress(self, step: str, part: float, text: str) -> None:
        if sys.stderr.isatty():
            if self._bar is None or self._bar[0] != step:
                self.close()
                self._bar = step, self.enter_context(progress_bar(step))
            self._bar[1](text, part)
        elif time.monotonic() - self._shown_at >= LINE_S:
            self.say(f"{step}: {text}")


def _print(outcome: Outcome) -> None:
    click.echo(f"\n{outcome.main.summary}\n")
    if rows := outcome.main.rows():
        print_table(HEADER, rows)
        click.echo()
    for line in outcome.notes():
        print_text(line)
    for verdict in outcome.verdicts():
        print_text(verdict.text)


def _write_page(path: Path, outcome: Outcome, description: str) -> None:
    quorums = "".join(f", {name}={value}" for name, value in outcome.settings.quorums.items())
    description += f" Measured on {time.strftime('%Y-%m-%d at %H:%M %Z')} with dynafast {__version__}{quorums}."
    try:
        path.write_text(page.render(outcome, description), encoding="utf-8")
    except OSError as error:
        raise click.UsageError(f"--html: {path} cannot be written: {error.strerror}") from error
