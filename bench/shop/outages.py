"""What goes wrong in each row of the table. A fault hits the first machines, which include Redis's primary."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

from bench.conditions import faults
from bench.failover.lab import Machine
from bench.shop.stores import Store

LOSS_PERCENT = 20
NARROW_KBIT_PER_S = 128  # less than the shop's traffic to one machine
DEAD_S, SICK_S = 5.0, 10.0  # how long a store has to get over the loss of several machines, and over a sick one


class Site(NamedTuple):
    """A store, and the machines of the two web servers."""

    store: Store
    web: Sequence[Machine]

    @property
    def victim(self) -> Machine:
        return self.store.machines[0]


class Outage(NamedTuple):
    """One row.

    Attributes:
        name: for ``--only``.
        fault: lasts for a ``with`` block.
        grace_s: no page may fail that is requested so long after the fault began, or later.
        needs_degrade: dynafast serves all visitors only with ``degrade``. Both stores also run with lower quorums.
        sick: the target for the latency applies.
    """

    name: str
    title: str
    fault: Callable[[Site], AbstractContextManager[None]]
    grace_s: float = 0.0
    machines: int = 3
    zones: Sequence[str] = ()
    needs_degrade: bool = False
    sick: bool = False
    small_disk: bool = False


@contextmanager
def _killed(site: Site, count: int = 1) -> Iterator[None]:
    victims = site.store.machines[:count]
    for machine in victims:
        machine.kill()
    yield
    for machine in victims:
        machine.start()


def _frozen(site: Site) -> AbstractContextManager[None]:
    return faults.frozen(faults.processes_in(site.victim.name))


@contextmanager
def _separated(ones: Sequence[Machine], others: Sequence[Machine], percent: int = 100) -> Iterator[None]:
    """Drop the packets between two groups of machines, in both directions."""
    with ExitStack() as stack:
        for receivers, senders in ((ones, others), (others, ones)):
            matches = [f"ip saddr {sender.address}" for sender in senders]
            for receiver in receivers:
                stack.enter_context(faults.dropped(*matches, percent=percent, namespace=receiver.name))
        yield


def _cut_off(site: Site) -> AbstractContextManager[None]:
    return _separated([site.victim], site.store.machines[1:])


def _split(site: Site) -> AbstractContextManager[None]:
    return _separated([site.victim, site.web[0]], [*site.store.machines[1:], site.web[1]])


@contextmanager
def _zone_lost(site: Site) -> Iterator[None]:
    """Two machines lose power, so they do not even refuse connections."""
    with ExitStack() as stack:
        stack.enter_context(_separated(site.store.machines[:2], [*site.store.machines[2:], *site.web]))
        stack.enter_context(_killed(site, 2))
        yield


@contextmanager
def _restarted(site: Site) -> Iterator[None]:
    for machine in site.store.machines:
        site.store.prepare_stop(machine)
        machine.stop()
        machine.start()
        site.store.wait_until_whole()
    yield


def _starved(site: Site) -> AbstractContextManager[None]:
    return faults.starved(faults.processes_in(site.victim.name))


def _lossy(site: Site) -> AbstractContextManager[None]:
    return _separated([site.victim], [*site.store.machines[1:], *site.web], LOSS_PERCENT)


@contextmanager
def _narrow(site: Site) -> Iterator[None]:
    name = site.victim.name
    with faults.narrowed(f"{name}v", NARROW_KBIT_PER_S), faults.narrowed("eth0", NARROW_KBIT_PER_S, namespace=name):
        yield


@contextmanager
def _disk_full(site: Site) -> Iterator[None]:
    with faults.filled(site.victim.folder / "data"):
        yield
    if len(faults.processes_in(site.victim.name)) < len(site.victim.commands):  # a server has exited
        site.victim.stop()
        site.victim.start()


KILLED = Outage("killed", "one of three killed", _killed)
OUTAGES = (
    KILLED,
    Outage("frozen", "one of three frozen", _frozen),
    Outage("cut-off", "one of three cut off from the others", _cut_off),
    Outage("restart", "rolling restart", _restarted),
    Outage("two-of-five", "two of five killed", partial(_killed, count=2), DEAD_S, machines=5),
    Outage("zone", "one of two zones lost", _zone_lost, DEAD_S, machines=4, zones=("a", "a", "b", "b")),
    Outage("two-of-three", "two of three killed", partial(_killed, count=2), DEAD_S, needs_degrade=True),
    Outage("split", "split into two and one", _split, DEAD_S, needs_degrade=True),
    Outage("starved", "one of three starved of CPU", _starved, SICK_S, sick=True),
    Outage("loss", f"one of three loses {LOSS_PERCENT} % of its packets", _lossy, SICK_S, sick=True),
    Outage("narrow", f"one of three has {NARROW_KBIT_PER_S} kbit/s", _narrow, SICK_S, sick=True),
    Outage("full-disk", "one of three has a full disk", _disk_full, SICK_S, sick=True, small_disk=True),
)
