"""Events of a drill in which calls must fail, and must then do nothing: they are invalid, cancelled or lack hosts."""

from random import Random

from dynafast._ext.client.exchange import advance
from dynafast._ext.keys import item_key
from dynafast.client import atomic_calls
from dynafast.client.calls import Call
from dynafast.client.calls.items import Items
from dynafast.errors import DynafastError, UnavailableError
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX, Op
from dynafast.protocol.limits import KEY_MAX, TIMEOUT_MAX_MS, TTL_MAX_MS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.drill import NOTICED_S, Drill, DrillEvent, RawRequest
from dynafast.sim.drills.users import EXACT, SERVES
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.workloads.programs import Begin, Program

REFUSED = "invalid-is-refused"
AVAILABLE = "any-hosts-serve"
PROMPT_NS = 2 * SECOND  # within which a call fails once the nodes have noticed that it cannot succeed


def _client_errs(drill: Drill, rng: Random) -> None:
    """A client sends requests that break a limit of the protocol, to a replica and to another node."""
    key, other = drill.new_keys(2)
    [found] = drill.expect(SERVES, "ok", [drill.put(drill.hosts[0], other, b"value", **{"return": True})])
    for at in (rng.choice(drill.replicas(key)), rng.choice(drill.besides(*drill.replicas(key)))):
        drill.expect(REFUSED, "bad-request too-large", _invalid_requests(drill, at, key), is_invalid=True)
        for context in (found[4], found[4][:-1], b"no context"):
            drill.expect(REFUSED, "bad-context", [(at, Op.PUT, [key, b"value", context, rng.randbytes(16), None])])
    _expect_absent(drill, [key], "refused-is-nothing")


def _invalid_requests(drill: Drill, at: Host, key: bytes) -> list[RawRequest]:
    too_long = bytes(KEY_MAX + 1)
    too_many = drill.facts.replicas + 1
    requests: list[RawRequest] = []
    for bad in (b"", b"k" * (KEY_MAX + 1), RESERVED_PREFIX + key):
        requests += [drill.put(at, bad, b"value"), (at, Op.GET, [bad, None]), drill.change(at, bad, "add", 1)]
    requests += [drill.put(at, ATOMIC_PREFIX + key, b"value"), drill.change(at, key, "no action")]
    for name, number in (("w", too_many), ("pw", too_many), ("dw", too_many), ("ttl", TTL_MAX_MS + 1)):
        requests.append(drill.put(at, key, b"value", **{name: number}))
    for options in ({"r": too_many}, {"pr": too_many}, {"timeout": TIMEOUT_MAX_MS + 1}, {"unknown": 1}):
        requests += [(at, Op.GET, [key, options]), (at, Op.RANGE, [key, options])]
    ranges: list[dict[str, object]] = [
        {"limit": 0},
        {"start": b"b", "stop": b"a"},
        {"prefix": too_long},
        {"cursor": b"no cursor"},
        {"rows": "all"},
        {"reverse": 1},
        {"ahead": [key]},
        {"atomic": True, "r": 1},
        {"atomic": True, "ahead": [too_long]},
    ]
    requests += [(at, Op.RANGE, [key, options]) for options in ranges]
    return [*requests, (at, Op.RANGE, [too_long, None]), (at, Op.SLOPPY_RANGE, [key, {"atomic": True}])]


def _expect_absent(drill: Drill, keys: list[bytes], invariant: str) -> None:
    drill.run_for(1)
    if names := drill.storing([*keys, *(ATOMIC_PREFIX + key for key in keys)]):
        raise ViolationError(invariant, f"a write that was refused, or cancelled before it was sent, is on {names}")


def _calls_are_cancelled(drill: Drill, _rng: Random) -> None:
    """A program cancels writes of each kind while it is still connecting. It never sends them."""
    one, two = drill.new_keys(2)
    pairs = [(one, b"value"), (two, b"value")]
    writes: list[Begin] = [
        lambda call: call.put(one, b"value"),
        lambda call: call.put_many(pairs, {}),
        lambda call: call.put_items(Items(one, atomic=False), pairs, {}),
        lambda call: call.put_items(Items(one, atomic=True), pairs, {}),
        lambda call: atomic_calls.put(call, one, b"value"),
    ]
    program = Program(drill, "cancelling")
    for write in writes:
        steps = write(Call(program.core, program, None))
        advance(steps)
        steps.close()
    program.call(lambda call: call.get_many(drill.new_keys(30)))
    _expect_absent(drill, [one, two, item_key(one, one), item_key(one, two)], "nothing-comes-later")
    program.stop()


def _most_machines_die(drill: Drill, rng: Random) -> None:
    """Only a replica and a fallback of a key are up, and then only the replica. Calls end as the guarantees say."""
    [name] = drill.new_keys(1)
    items = Items(name, atomic=False)
    key = items.wire_key(b"item")
    replica = rng.choice(drill.replicas(key))
    fallback = rng.choice(drill.besides(*drill.replicas(key)))
    atomic = next(one for one in drill.new_keys(200) if fallback not in drill.replicas(ATOMIC_PREFIX + one))
    with drill.users.paused():
        program = Program(drill, "survivor")
        program.call(lambda call: call.put(key, b"first", w=3))
        for host in drill.besides(replica, fallback):
            host.kill()
        drill.run_for(NOTICED_S)
        _expect_service(program, items, b"first", b"second")
        _expect_unavailable(drill, program, lambda call: call.get(key, sloppy=False))
        _expect_unavailable(drill, program, lambda call: call.get(key, pr=2))
        _expect_unavailable(drill, program, lambda call: call.put(key, b"refused", overwrite=True, sloppy=False))
        _expect_unavailable(drill, program, lambda call: call.put(key, b"refused", overwrite=True, pw=2))
        _expect_unavailable(drill, program, lambda call: atomic_calls.put(call, atomic, b"refused", timeout=5))
        fallback.kill()
        drill.run_for(NOTICED_S)
        _expect_unavailable(drill, program, lambda call: call.get(key))
        _expect_unavailable(drill, program, lambda call: call.put(key, b"refused", overwrite=True))
        _expect_unavailable(drill, program, lambda call: call.range_page(items, None))
        _expect_service(program, items, b"second", b"third", degrade=True)
        program.stop()
        for host in drill.hosts:
            host.start()
        drill.converge()


def _expect_service(program: Program, items: Items, old: bytes, new: bytes, *, degrade: bool = False) -> None:
    """Read an item, replace it, and read it again in a range. Each receipt must admit that its quorum was weak."""
    key = items.wire_key(b"item")
    try:
        found = program.call(lambda call: call.get(key, degrade=degrade))
        written = program.call(lambda call: call.put(key, new, found.context, degrade=degrade))
        page = program.call(lambda call: call.range_page(items, None, degrade=degrade))
    except DynafastError as error:
        raise ViolationError(AVAILABLE, f"a call with {degrade=} fails although it has its hosts: {error}") from error
    shown = [found.values, *(result.values for _, result in page.items)]
    if shown != [[old], [new]]:
        raise ViolationError(EXACT, f"a get and a range show {shown}, not {old!r} and {new!r}")
    for receipt in (found.receipt, written.receipt, page):
        if receipt.degraded != degrade or receipt.sloppy == degrade:
            raise ViolationError("receipts-true", f"a call with {degrade=} has ended with {receipt}")


def _expect_unavailable(drill: Drill, program: Program, begin: Begin) -> None:
    began_ns = drill.world.now
    try:
        outcome = program.call(begin)
    except DynafastError as error:
        outcome = error
    if not isinstance(outcome, UnavailableError):
        raise ViolationError("quorum-met", f"a call that lacks its hosts ends with {outcome!r}")
    if drill.world.now > began_ns + PROMPT_NS:
        raise ViolationError("split-ends-calls", f"a call that lacks its hosts has waited, and then failed: {outcome}")


EVENTS: dict[str, DrillEvent] = {
    "client_errs": _client_errs,
    "calls_are_cancelled": _calls_are_cancelled,
    "most_machines_die": _most_machines_die,
}
