"""A client whose time is far ahead, as after a reset of the cluster's clocks, must not shorten a TTL that it keeps."""

from functools import partial

import pytest

from dynafast._ext.clock import from_ms
from dynafast.client import atomic_calls
from dynafast.client.calls import Call
from dynafast.dynamodb.steps import Address, Read, Write, perform
from dynafast.sim.dynamodb.gateways import Gateway
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster
from dynafast.sim.workloads.programs import Program

DAY_MS = 86_400_000
ORDINARY = Call.update, Call.get
ATOMIC = atomic_calls.update, partial(atomic_calls.read, timeout=None)


@pytest.mark.parametrize(("update", "get"), [ORDINARY, ATOMIC])
def test_an_update_keeps_the_expiry(update, get):
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    user = Program(stage.sim, "user")
    user.call(partial(update, key=KEY, function=lambda _: b"old", ttl=1000))
    expires = user.call(partial(get, key=KEY)).expires
    user.core.set_time(user.core.time + from_ms(DAY_MS))
    user.call(partial(update, key=KEY, function=lambda old: old + b", new", ttl=None))
    stage.wait(1)
    found = user.call(partial(get, key=KEY))
    assert (found.value, found.expires) == (b"old, new", pytest.approx(expires, abs=1))


@pytest.mark.parametrize(("version", "is_refused"), [(0, True), (None, False)])
def test_a_gateway_repeats_only_an_unconditional_write_with_the_same_ttl(version, is_refused):
    stage = ScenarioCluster(nodes=3)
    stage.begin()
    gateway = Gateway(stage.sim, "gateway")
    address = Address(b"table", b"item")

    def run(step):
        task = gateway.start(perform(step))
        stage.wait(1)
        return task

    run(Read(address))
    gateway.core.set_time(gateway.core.time + from_ms(DAY_MS))
    error = run(Write(address, b"value", version, 92.0)).error
    assert getattr(error, "code", None) == ("future-time" if is_refused else None)
    assert (run(Read(address)).result[0] is None) == is_refused
    if is_refused:
        assert run(Write(address, b"value", version, 92.0)).result, "the gateway has taken the right time"
