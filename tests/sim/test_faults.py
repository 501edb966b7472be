"""Faults do what they say they do."""

from itertools import islice
from random import Random

import pytest

from dynafast._ext.client.link import State
from dynafast._ext.codec import frame
from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.draw import draw
from dynafast.sim.faults import domains
from dynafast.sim.faults.registry import FAULTS, FREQUENCIES, Frequency
from dynafast.sim.machines.world import World
from dynafast.sim.profiles import PROFILES
from dynafast.sim.run import simulate
from dynafast.sim.scenarios.cluster import ScenarioCluster
from dynafast.sim.workloads.programs import Program
from tests.sim.seeds import seeds_that_draw

KEY = b"key"


def of_profile(options):
    """Return the faults of a run, without those that are added to any profile."""
    return {name: weight for name, weight in options.weights.items() if name not in ("hiccup", "hoard")}


class Client:
    """A client that is connected to the first holder of a key, and writes it when told to."""

    place = "clients"

    def __init__(self) -> None:
        self.stage = ScenarioCluster(nodes=3)
        self.stage.sim.set_up()
        self.host = self.stage.holders(KEY)[0]
        self.received_bytes = 0
        self.lost = False
        self.found: list[End | None] = []
        self.network = self.stage.sim.network
        self.network.connect(self, self.host.name, self.host.listening, self.found.append)
        self.stage.wait(0.1)

    @property
    def end(self) -> End:
        end = self.found[0]
        assert end is not None
        return end

    def accepted(self, end: End) -> None:
        raise AssertionError(f"nobody connects to a client: {end}")

    def received(self, end: End, data: bytes) -> None:
        assert end is self.end
        self.received_bytes += len(data)

    def ended(self, end: End) -> None:
        assert end is self.end
        self.lost = True

    def put(self) -> None:
        hello = frame([int(Op.HELLO), 0, {"version": 1, "role": "client"}])
        self.network.send(self.end, hello + frame([int(Op.PUT), 1, KEY, b"value", None, bytes(16), None]))

    def is_written(self) -> bool:
        answer = self.stage.ask(self.stage.holders(KEY)[1], Op.GET, KEY, None)
        assert answer is not None
        assert answer[0] == Op.FOUND
        return bool(answer[2])


@pytest.mark.parametrize("how", ["close", "reset"])
def test_requests_that_a_paused_process_has_received_are_executed_though_their_client_is_gone(how: str) -> None:
    """As on Linux: bytes that have arrived are read before the end of the connection is, be it a FIN or a RST."""
    client = Client()
    process = client.host.process
    assert process is not None
    process.pause()
    client.put()
    client.stage.wait(0.1)
    getattr(client.network, how)(client.end)
    client.stage.wait(0.1)
    assert not client.is_written()
    process.resume()
    client.stage.wait(0.1)
    assert client.is_written()
    assert client.received_bytes == 0


def test_lost_answers_are_those_of_requests_that_were_executed() -> None:
    client = Client()
    client.stage.sim.faulty = True
    assert FAULTS["drop_answers"](client.stage.sim, Random(1))
    client.put()
    client.stage.until(lambda: client.lost, "the wire is cut")
    assert client.is_written()
    assert client.received_bytes == 0


def test_two_of_three_disks_are_full_for_a_while() -> None:
    stage = ScenarioCluster(nodes=3)
    stage.sim.set_up()
    stage.sim.faulty = True
    assert FAULTS["full_most"](stage.sim, Random(1))
    assert sum(host.disk.full for host in stage.hosts) == 2
    answer = stage.ask(stage.hosts[0], Op.PUT, KEY, b"value", None, bytes(16), None)
    assert answer is not None
    assert answer[0] == Op.ERROR
    stage.until(lambda: not any(host.disk.full for host in stage.hosts), "there is room again")
    stage.put(stage.hosts[0], KEY, b"value")
    stage.finish()


def test_profiles_name_only_faults_that_exist() -> None:
    assert {name for profile in PROFILES.values() for name in profile.faults} <= FAULTS.keys()


def test_seeds_can_draw_every_fault() -> None:
    in_profiles = {name for profile in PROFILES.values() for name in profile.faults}
    drawn = [draw(World(seed), nodes=6, ops=1, faults=None, regions=seed % 2 * 2) for seed in range(1, 100)]
    only_named = {name for name, frequency in FREQUENCIES.items() if frequency is Frequency.ONLY_NAMED}
    assert only_named <= in_profiles.union(*({*one.weights, *one.single_faults} for one in drawn))


@pytest.mark.parametrize("name", ["stop_reading", "drop_answers", "full_most"])
def test_fault_has_runs_of_its_own_and_strikes_nowhere_else(name: str) -> None:
    drawn = [of_profile(draw(World(seed), nodes=5, ops=1, faults=None)) for seed in range(1, 401)]
    several = [PROFILES[one].faults for one in ("brief", "atomic", "hot")]  # they have several of these faults
    kind = [weights for weights in drawn if name in weights and weights not in several]
    assert 12 <= len(kind) <= 40
    assert all(weights == kind[0] for weights in kind)


@pytest.mark.parametrize("name", ["stop_reading", "drop_answers", "full_most"])
def test_run_of_its_kind_holds(name: str) -> None:
    strikes = 0
    for seed in islice(seeds_that_draw(lambda options: of_profile(options) == PROFILES[name].faults), 10):
        result = simulate(seed, ops=500)
        assert result.violation is None, f"simulate({seed}, ops=500): {result.violation}"
        strikes += result.faults.get(name, 0)
        if strikes >= 3:
            break
    assert strikes >= 3


@pytest.mark.parametrize("returning", [0, 1])
@pytest.mark.parametrize(("name", "shape"), [("lose_host", {"workers": 2}), ("lose_zone", {"zones": 3})])
def test_a_whole_domain_fails_and_returns_or_is_replaced(name, shape, returning, monkeypatch):
    drawn = draw(World(next(seeds_that_draw(lambda options: name in options.weights))), nodes=5, ops=1, faults=None)
    assert {option: getattr(drawn, option) for option in shape} == shape
    monkeypatch.setattr(domains, "RETURNING", returning)
    stage = ScenarioCluster(nodes=6, **shape)
    stage.begin()
    stage.fill(10)
    stage.rest()
    before, stage.sim.faulty = stage.hosts[:], True
    FAULTS[name](stage.sim, Random(1))
    assert sum(not host.up for host in before) == 2
    stage.sim.liveness()
    assert len(stage.besides(*before)) == (0 if returning else 2)
    assert sorted((one.label, one.zone) for one in stage.hosts) == sorted((one.label, one.zone) for one in before)


def test_machine_whose_disk_is_full_does_not_start() -> None:
    """A machine that was removed may turn up again while its disk is full."""
    stage = ScenarioCluster(nodes=3)
    stage.sim.set_up()
    host = stage.hosts[2]
    host.kill()
    host.disk.full = True
    assert not host.start()
    host.disk.full = False
    assert host.start()


def test_a_block_stays_with_a_machine_that_changes_its_address() -> None:
    stage = ScenarioCluster(nodes=3)
    stage.sim.set_up()
    near, far = stage.hosts[:2]
    stage.kill(near, far)
    near.swap_addresses(far)
    stage.start(near, far)
    stage.settle()
    program = Program(stage.sim, "client")
    stage.sim.network.block(program.place, far.name)
    links = [program.core.link(host.address) for host in (near, far)]
    program.spawn(program.calling(lambda call: call.status(at=near.address)))
    stage.wait(1)
    assert [link.state for link in links] == [State.OPEN, State.OPENING]
