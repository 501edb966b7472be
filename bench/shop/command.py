"""``python -m bench shop``: what the visitors of a web shop see while machines fail, on dynafast and on Redis.

The shop of docs/examples runs under gunicorn on two web servers. Visitors log in, change their carts and log out,
before, during and after a fault. Once the store has healed, every cookie and every cart is checked. Each row has
machines of its own, which are network namespaces. docs/reference/benchmarks.md explains the columns. Needs root,
iproute2, nftables and redis-server.
"""

import argparse
import multiprocessing
import secrets
import shutil
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from bench.conditions import faults
from bench.failover.lab import Machine, lab, wait_for
from bench.load import LoadError
from bench.output import save
from bench.shop import results
from bench.shop.outages import OUTAGES, Outage, Site
from bench.shop.stores import STORES, Dynafast, RedisSentinel, Store
from bench.shop.visitors import Browser, Visitor

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "docs/examples/shop"
VISITORS = 16
BEFORE_S, FAULT_S, AFTER_S = 3.0, 20.0, 4.0
QUICK_S = 6.0


def measure(outage: Outage, kind: type[Store], fault_s: float, logs: Path | None) -> dict[str, object]:
    """Run the shop on one store through one outage. This moves the calling process into namespaces of its own."""
    faults.isolate()
    with lab(outage.machines + 2) as made, ExitStack() as stack:
        site = Site(kind(made.machines[:-2]), made.machines[-2:])
        if logs is not None:
            stack.callback(_keep_logs, made.machines, logs / f"{outage.name}-{kind.name}")
        if outage.small_disk:
            stack.enter_context(faults.small_disk(site.victim.folder / "data"))
        for machine in site.web:
            stack.callback(machine.stop)  # gunicorn's worker would outlive a kill
        site.store.start(outage.zones)
        one, two = _open_shop(site)
        visitors = [Visitor(f"v{number}", *((one, two) if number % 2 else (two, one))) for number in range(VISITORS)]
        began, ended = _visit(site, outage, visitors, fault_s)
        return {"fault": outage.title, "store": kind.name, **results.metrics(visitors, outage, began, ended)}


def _open_shop(site: Site) -> list[str]:
    """Start the web servers, and return their addresses once they serve."""
    variables = site.store.environment() | {
        "SHOP_SECRET": secrets.token_hex(),
        "SHOP_HOSTS": ",".join(machine.address for machine in site.web),
    }
    gunicorn = [sys.executable, "-m", "gunicorn", f"--pythonpath={EXAMPLE},{ROOT}", f"--threads={2 * VISITORS}"]
    gunicorn += ["--graceful-timeout=1", "--no-control-socket"]
    gunicorn += [f"--env={name}={value}" for name, value in variables.items()]
    addresses = [f"{machine.address}:8000" for machine in site.web]
    for machine, address in zip(site.web, addresses, strict=True):
        machine.commands = [[*gunicorn, f"--bind={address}", site.store.application]]
        machine.start()
    site.store.wait_until_whole()
    for browser in map(Browser, addresses):
        wait_for(lambda browser=browser: not browser.request("/").failed, "the shop")
        if browser.request("/login", {"user": "first"}).failed or browser.request("/").user != "first":
            raise LoadError("the shop fails before any fault: --logs keeps its log")
    return addresses


def _visit(site: Site, outage: Outage, visitors: Sequence[Visitor], fault_s: float) -> tuple[float, float]:
    """Let the visitors browse through the outage, and check what is left. Return when the fault began and ended."""
    over = threading.Event()
    with ThreadPoolExecutor(len(visitors)) as pool:
        browsing = [pool.submit(visitor.browse, over) for visitor in visitors]
        try:
            time.sleep(BEFORE_S)
            began = time.monotonic()
            with outage.fault(site):
                time.sleep(max(0.0, began + fault_s - time.monotonic()))
                ended = time.monotonic()
            time.sleep(AFTER_S)
        finally:
            over.set()
        for job in browsing:
            job.result()
        site.store.wait_until_whole()
        for job in [pool.submit(visitor.check) for visitor in visitors]:
            job.result()
    return began, ended


def _keep_logs(machines: Sequence[Machine], directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for machine in machines:
        if (log := machine.folder / "log").exists():
            shutil.copy(log, directory / f"{machine.name}.log")


def run(arguments: list[str]) -> int:
    """Run the command. The status is 1 if a row could not be measured, or dynafast has missed a target."""
    faults_named, stores_named = {one.name: one for one in OUTAGES}, {"dynafast": Dynafast, "redis": RedisSentinel}
    parser = argparse.ArgumentParser(prog="python -m bench shop", description=__doc__)
    names = [*faults_named, *stores_named]
    parser.add_argument("--only", action="append", default=[], choices=names, help="a fault or a store; repeatable")
    parser.add_argument("--quick", action="store_true", help=f"{QUICK_S:g} s, and without --only just the first fault")
    parser.add_argument("--jobs", type=int, default=2, help="rows that run at the same time; default 2")
    parser.add_argument("--logs", type=Path, metavar="DIRECTORY", help="keep the logs of all servers there")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    usual, fault_s = (OUTAGES[:1], QUICK_S) if options.quick else (OUTAGES, FAULT_S)
    outages = [one for name, one in faults_named.items() if name in options.only] or usual
    kinds = tuple(one for name, one in stores_named.items() if name in options.only) or (Store,)
    stores = [one for one in STORES if issubclass(one, kinds)]
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    if RedisSentinel in stores and shutil.which("redis-server") is None:
        parser.error("redis-server is not installed: install it, or pass --only dynafast")

    chosen = [(one, store) for one in outages for store in stores if one.needs_degrade or not store.writes_alone]
    rows = []
    pool = ProcessPoolExecutor(options.jobs, multiprocessing.get_context("spawn"), max_tasks_per_child=1)
    try:
        jobs = [pool.submit(measure, outage, store, fault_s, options.logs) for outage, store in chosen]
        for (outage, store), job in zip(chosen, jobs, strict=True):
            try:
                rows.append(job.result())
                print(f"measured {outage.name} on {store.name}", file=sys.stderr)
            except LoadError as error:
                print(f"error: {outage.name} on {store.name}: {error}", file=sys.stderr)
    finally:
        pool.shutdown(cancel_futures=True)
    missed = list(results.missed_targets(rows))
    if rows:
        print(results.details(rows), *(f"missed: {target}" for target in missed), sep="\n")
        save(options.json, "shop", arguments, rows=rows, visitors=VISITORS, fault_s=fault_s)
    return 0 if len(rows) == len(chosen) and not missed else 1
