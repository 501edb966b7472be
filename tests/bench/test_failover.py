"""What a client of ``python -m bench failover`` counts. The systems themselves need root, and minutes."""

import threading
from unittest.mock import Mock

import pytest
import redis

from bench.failover import command, systems
from bench.failover.command import Worker, losses, tables
from bench.failover.lab import Lab
from bench.failover.systems import ConfirmedRedisStore, System
from bench.load import LoadError
from bench.shop import stores


class Forgetful:
    """Refuses every tenth write, needs a second attempt for every seventh, and forgets every hundredth."""

    def __init__(self) -> None:
        self.kept: dict[str, int] = {}
        self.tried: set[int] = set()

    def put(self, key: str, number: int) -> None:
        first = number not in self.tried
        self.tried.add(number)
        if number % 10 == 0 or (first and number % 7 == 0):
            raise OSError("refused")
        if number % 100 != 1:
            self.kept[key] = number

    def get(self, key: str) -> int | None:
        return self.kept.get(key)


def test_a_worker_counts_failures_and_lost_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "PAUSE_S", 0.001)
    monkeypatch.setattr(command, "RETRY_S", 0.05)
    store, over = Forgetful(), threading.Event()
    worker = Worker(1)
    thread = threading.Thread(target=worker.work, args=(lambda: store, over))
    thread.start()
    while worker.calls < 205:
        over.wait(0.01)
    over.set()
    thread.join()
    assert worker.acknowledged[:90] == [number for number in range(1, 101) if number % 10]
    assert worker.calls - len(worker.acknowledged) - worker.failed in {0, 1}, "the last write may be unfinished"
    with pytest.raises(LoadError, match="could not be read back"):
        losses([worker])
    worker.check(lambda: store)
    lost, acknowledged = sum(number % 100 == 1 for number in worker.acknowledged), len(worker.acknowledged)
    assert lost >= 3
    assert losses([worker]) == {"acknowledged": acknowledged, "writes lost": lost, "lost %": 100 * lost / acknowledged}
    assert 0 < worker.pause_s < 5


class SlowMachine:
    """Is ready at the third check after its start."""

    def __init__(self, name, events):
        self.name, self.events = name, events

    def stop(self):
        self.events.append(f"{self.name} stops")

    def start(self):
        self.checks_left = 3


class SlowSystem(System):
    def is_ready(self, machine):
        machine.checks_left -= 1
        if machine.checks_left:
            raise ConnectionRefusedError
        machine.events.append(f"{machine.name} is ready")
        return True


def test_a_rolling_restart_waits_for_each_machine_although_clients_are_served(monkeypatch):
    monkeypatch.setattr(command, "_calm", lambda _workers, _since_s: None)
    events = []
    command._restart(SlowSystem(), Lab([SlowMachine(name, events) for name in "ab"]), [])
    assert events == ["a stops", "a is ready", "b stops", "b is ready"]


def test_the_table_has_a_row_for_each_system() -> None:
    names = ("killed: failed", "killed: pause s", "cut off: failed", "cut off: pause s", "restarts: failed")
    row: dict[str, object] = {"system": "one", "restarts: pause s": 0.5, "acknowledged": 9, "writes lost": 0}
    assert "| one " in tables([row | dict.fromkeys(names, 1)])


@pytest.mark.parametrize("outcome", [[True, 0], redis.ConnectionError()])
def test_the_tuned_redis_client_needs_a_replica_and_follows_the_latest_failover(monkeypatch, outcome):
    views = (redis.ConnectionError(), {"config-epoch": 1}, {"config-epoch": 2})
    dead, cut_off, informed = (Mock(sentinel_master=Mock(side_effect=[view])) for view in views)
    manager = Mock(sentinels=[dead, cut_off, informed])
    monkeypatch.setattr(systems, "Sentinel", Mock(return_value=manager))
    primary = manager.master_for()
    primary.pipeline().set().wait().execute.side_effect = [outcome, [True, 1]]
    store = ConfirmedRedisStore([])
    with pytest.raises((LoadError, redis.ConnectionError)):
        store.put("key", 1)
    store.put("key", 1)
    assert manager.sentinels == [informed, cut_off, dead]
    primary.connection_pool.disconnect.assert_called_once()


def test_a_planned_failover_is_requested_again_if_sentinel_aborts_it(monkeypatch):
    server = Mock()
    server.sentinel_get_master_addr_by_name.side_effect = [(address, 6379) for address in "aaab"]
    server.sentinel_failover.side_effect = [True, redis.ResponseError("INPROG"), True]
    monkeypatch.setattr(stores, "_connect", Mock(return_value=server))
    machines = [Mock(address=address) for address in "abc"]
    stores.RedisSentinel(machines).prepare_stop(machines[0])
    assert server.sentinel_failover.call_count == 3
