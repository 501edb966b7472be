"""The stores behind the shop: how each is started, how the shop finds it, and when it has healed."""

from collections.abc import Sequence
from typing import Any, ClassVar

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.failover.lab import Machine, wait_for
from dynafast import Client
from dynafast.testing import COMMAND

MASTER = "mymaster"
REDIS_SETTINGS = (
    "appendonly yes",
    "appendfsync always",  # as durable as dynafast's default; a primary with a full disk exits, and is replaced
    "min-replicas-max-lag 2",  # replicas report once a second
    "repl-diskless-sync-delay 0",
)
# Sentinels ping once a second. With 1000 ms, they can take a primary for dead that they have only just promoted.
SENTINEL_SETTINGS = {"down-after-milliseconds": 2000, "failover-timeout": 5000}


class Store:
    """A store on some machines. Each keeps its data in the directory ``data``."""

    name: ClassVar[str]
    application: ClassVar[str]  # for gunicorn
    writes_alone: ClassVar[bool] = False  # a single machine may acknowledge a write

    def __init__(self, machines: Sequence[Machine]) -> None:
        self.machines = machines

    def start(self, zones: Sequence[str]) -> None:
        """Start the servers. *zones* has the zone of each machine, or is empty."""
        raise NotImplementedError

    def environment(self) -> dict[str, str]:
        """Return the variables that tell the shop where the store is."""
        raise NotImplementedError

    def is_whole(self) -> bool:
        """Whether all servers are up and in touch, and have caught up."""
        raise NotImplementedError

    def prepare_stop(self, machine: Machine) -> None:
        """Do what an operator does before a planned restart."""

    def wait_until_whole(self) -> None:
        wait_for(self.is_whole, self.name)


class Dynafast(Store):
    """Nodes with their defaults."""

    name = "dynafast"
    application = "shop"

    @property
    def _addresses(self) -> list[str]:
        return [f"{machine.address}:7411" for machine in self.machines]

    def start(self, zones: Sequence[str]) -> None:
        for number, (machine, address) in enumerate(zip(self.machines, self._addresses, strict=True)):
            options = ["--data", "data", "--name", machine.name, "--listen", address, "--trusted-network"]
            options += ["--host", machine.name]
            options += ["--join", self._addresses[0]] if number else ["--partitions", "64"]  # few, for a quick start
            if zones:
                options += ["--zone", zones[number]]
            if number == 0:
                machine.create_cluster(options)
            machine.commands = [[*COMMAND, *options]]
            machine.start()
            log = machine.folder / "log"
            wait_for(lambda log=log: "ready " in log.read_text(), self.name)

    def environment(self) -> dict[str, str]:
        return {"SHOP_NODES": ",".join(self._addresses), "SHOP_DEGRADE": "yes" if self.writes_alone else "no"}

    def is_whole(self) -> bool:
        with Client(self._addresses) as client:
            members = [member for address in self._addresses for member in client.status(at=address)["members"]]
            if not all(member["alive"] and member["status"] == "up" for member in members):
                return False
            check = client.check()
        return not (check["divergent"] or check["unreachable"] or check["hints"])


class DynafastAlone(Dynafast):
    """The same nodes, for a shop that lowers its quorums when they cannot be met."""

    name = "dynafast, `degrade`"
    writes_alone = True


class RedisSentinel(Store):
    """A server and a sentinel on each machine, tuned for a quick failover that loses little."""

    name = "Redis"
    application = "bench.shop.on_redis:application()"

    def start(self, zones: Sequence[str]) -> None:  # noqa: ARG002 - every replica has all data
        first = self.machines[0]
        for machine in self.machines:
            (machine.folder / "data").mkdir(exist_ok=True)
            common = [f"bind {machine.address}", "protected-mode no"]
            server = [*common, f"dir {machine.folder / 'data'}", *REDIS_SETTINGS]
            if not self.writes_alone:  # a primary that is cut off stops taking writes that it would lose
                server.append("min-replicas-to-write 1")
            if machine is not first:
                server.append(f"replicaof {first.address} 6379")
            sentinel = [*common, f"sentinel monitor {MASTER} {first.address} 6379 {len(self.machines) // 2 + 1}"]
            sentinel += [f"sentinel {name} {MASTER} {value}" for name, value in SENTINEL_SETTINGS.items()]
            (machine.folder / "redis.conf").write_text("\n".join([*server, ""]))
            (machine.folder / "sentinel.conf").write_text("\n".join([*sentinel, ""]))
            machine.commands = [["redis-server", "./redis.conf"], ["redis-server", "./sentinel.conf", "--sentinel"]]
            machine.start()
            wait_for(_connect(machine, 6379).ping, self.name)

    def environment(self) -> dict[str, str]:
        """List the sentinels of the machines that will fail last, which is the best case for redis-py."""
        sentinels = ",".join(machine.address for machine in reversed(self.machines))
        return {"SHOP_SENTINELS": sentinels, "SHOP_WAIT_REPLICAS": "0" if self.writes_alone else "1"}

    def is_whole(self) -> bool:
        others = len(self.machines) - 1
        views = [_connect(machine, 26379).sentinel_master(MASTER) for machine in self.machines]
        primary = views[0]["ip"]
        known = {(view["ip"], view["flags"], view["num-slaves"], view["num-other-sentinels"]) for view in views}
        roles = [_connect(machine, 6379).info("replication") for machine in self.machines]
        followed = [role["master_host"] for role in roles if role.get("master_link_status") == "up"]
        return known == {(primary, "master", others, others)} and followed == [primary] * others

    def prepare_stop(self, machine: Machine) -> None:
        """Move the primary elsewhere. Its writes are paused meanwhile, so that none is lost."""
        sentinel = _connect(next(other for other in reversed(self.machines) if other is not machine), 26379)

        def move() -> bool:
            if sentinel.sentinel_get_master_addr_by_name(MASTER)[0] != machine.address:
                return True
            _connect(machine, 6379).client_pause(10_000, all=False)
            sentinel.sentinel_failover(MASTER)  # is refused while one runs, and starts again if that was aborted
            return False

        wait_for(move, "the new primary")


class RedisAlone(RedisSentinel):
    """The same servers, but a primary needs no replica to take writes, and the shop waits for none."""

    name = "Redis, writing alone"
    writes_alone = True


def _connect(machine: Machine, port: int) -> Any:
    return redis.Redis(machine.address, port, socket_timeout=1, retry=Retry(NoBackoff(), 0), decode_responses=True)


STORES: tuple[type[Store], ...] = (Dynafast, DynafastAlone, RedisSentinel, RedisAlone)
