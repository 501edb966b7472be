"""The systems of the comparison: how each is started, which machine is in charge, and the client that people use."""

import base64
import http.client
import json
import subprocess
from collections.abc import Sequence
from contextlib import closing
from typing import Any, Protocol

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

from bench.failover.lab import Lab, Machine, wait_for
from bench.load import LoadError
from bench.shop import stores as shop
from dynafast import Client, lww
from dynafast.testing import COMMAND

TIMEOUT_S = 1.0  # of one attempt, for the client of every system
REDIS_TIMEOUTS: dict[str, Any] = {"socket_timeout": TIMEOUT_S, "socket_connect_timeout": TIMEOUT_S}
WAIT_MS = 800  # for a Redis replica to confirm a write, which must fit into one attempt
MASTER = shop.MASTER


class Store(Protocol):
    """A client of one system, for one thread."""

    def put(self, key: str, number: int) -> None:
        """Try once to write a number. Raises an exception if the write is not acknowledged."""

    def get(self, key: str) -> int | None:
        """Return the number of a key."""


class System:
    """One system and its settings. *machines*: how many it needs."""

    name = ""
    machines = 3

    def prepare(self, lab: Lab) -> None:
        """Give the machines their servers, start them, and wait until they serve."""
        raise NotImplementedError

    def is_ready(self, machine: Machine) -> bool:
        """Return whether a machine serves, so that another one may stop. An exception means that it does not."""
        raise NotImplementedError

    def start(self, machine: Machine) -> None:
        """Start a machine, and wait until it is ready."""
        machine.start()
        wait_for(lambda: self.is_ready(machine), machine.name)

    def stop(self, machine: Machine) -> None:
        """Stop a machine as an operator does for a planned restart."""
        machine.stop()

    def leader(self, lab: Lab) -> Machine:
        """Return a machine that is in charge of some keys."""
        raise NotImplementedError

    def store(self, lab: Lab) -> Store:
        """Return a new client."""
        raise NotImplementedError


# ---- dynafast


class DynafastStore:
    """The client library."""

    def __init__(self, addresses: Sequence[str], *, atomic: bool) -> None:
        self._client = Client(list(addresses), timeout=TIMEOUT_S, resolver=lww)
        self._atomic = atomic

    def put(self, key: str, number: int) -> None:
        if self._atomic:
            self._client.atomic.put(key.encode(), b"%d" % number)
        else:
            self._client.put(key.encode(), b"%d" % number, overwrite=True)

    def get(self, key: str) -> int | None:
        found = self._client.atomic.get(key.encode()) if self._atomic else self._client.get(key.encode())
        return None if found.value is None else int(found.value)


class Dynafast(System):
    name = "dynafast"
    atomic = False
    redis_flag: str | None = None

    def prepare(self, lab: Lab) -> None:
        first = lab.machines[0]
        for machine in lab.machines:
            join = [] if machine is first else ["--join", f"{first.address}:7411"]
            where = ["--data", "data", "--name", machine.name, "--listen", f"{machine.address}:7411"]
            where += ["--host", machine.name]
            if self.redis_flag:
                where += [self.redis_flag, f"{machine.address}:6379"]
            if machine is first:
                machine.create_cluster([*where, "--trusted-network"])
            machine.commands = [[*COMMAND, *where, *join, "--trusted-network"]]
            self.start(machine)

    def is_ready(self, machine: Machine) -> bool:
        return any(line.startswith(b"ready ") for line in machine.output().splitlines())

    def leader(self, lab: Lab) -> Machine:
        return lab.machines[0]  # no machine is in charge

    def store(self, lab: Lab) -> Store:
        return DynafastStore([f"{machine.address}:7411" for machine in lab.machines], atomic=self.atomic)


class DynafastAtomic(Dynafast):
    name = "dynafast, atomic keys"
    atomic = True


# ---- Redis


class RedisStore:
    """redis-py."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def put(self, key: str, number: int) -> None:
        self._client.set(key, number)

    def get(self, key: str) -> int | None:
        found = self._client.get(key)
        return None if found is None else int(found)


def _server(machine: Machine, *settings: str) -> list[str]:
    """Return the command of a Redis server. Its settings are in a file, where Sentinel records a change of role."""
    config = machine.folder / "redis.conf"
    common = ["port 6379", f"bind {machine.address}", "appendonly yes", f"dir {machine.folder}", "protected-mode no"]
    config.write_text("".join(f"{line}\n" for line in (*common, *settings)))
    return ["redis-server", str(config)]


def _wait_for_replicas(lab: Lab, count: int) -> None:
    """Wait until so many replicas have their primary's data. Redis delays the first copy by five seconds."""
    servers = [redis.Redis(machine.address) for machine in lab.machines]

    def synced(server: Any) -> bool:
        return bool(server.info("replication").get("master_link_status") == "up")

    wait_for(lambda: sum(map(synced, servers)) == count, "the replicas' first copy")


def _has_data(machine: Machine) -> bool:
    """Return whether a Redis server has loaded its data and, if it is a replica, has its primary's."""
    with redis.Redis(machine.address, **REDIS_TIMEOUTS) as server:
        info: Any = server.info()
    return not info["loading"] and (info["role"] == "master" or info["master_link_status"] == "up")


class RedisCluster(System):
    """Three primaries with a replica each."""

    name = "Redis Cluster"
    machines = 6

    def prepare(self, lab: Lab) -> None:
        for machine in lab.machines:
            machine.commands = [_server(machine, "cluster-enabled yes")]
            machine.start()
            wait_for(redis.Redis(machine.address).ping, "redis-server")
        nodes = [f"{machine.address}:6379" for machine in lab.machines]
        create = ["redis-cli", "--cluster", "create", *nodes, "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(create, check=True, capture_output=True)
        wait_for(lambda: self.store(lab).put("ready", 1) is None, "Redis Cluster")
        wait_for(lambda: self._nodes(lab).count("slave") == 3, "the replicas")
        _wait_for_replicas(lab, 3)  # one that never had the data does not take over

    def is_ready(self, machine: Machine) -> bool:
        return _has_data(machine)

    def _nodes(self, lab: Lab) -> str:
        for machine in lab.machines:
            try:
                client = redis.Redis(machine.address, socket_timeout=1)
                return client.execute_command("CLUSTER", "NODES").decode()
            except redis.RedisError:
                continue
        raise LoadError("no node of Redis Cluster answers")

    def leader(self, lab: Lab) -> Machine:
        for line in self._nodes(lab).splitlines():
            _, address, flags, *rest = line.split()
            if "master" in flags and "fail" not in flags and len(rest) > 5:  # it has slots
                return next(machine for machine in lab.machines if address.startswith(f"{machine.address}:"))
        raise LoadError("Redis Cluster has no primary")

    def store(self, lab: Lab) -> Store:
        nodes = [redis.cluster.ClusterNode(machine.address, 6379) for machine in lab.machines]
        return RedisStore(redis.RedisCluster(startup_nodes=nodes, **REDIS_TIMEOUTS))


class RedisSentinel(System):
    """A primary, two replicas, and three sentinels."""

    name = "Redis, Sentinel"

    def prepare(self, lab: Lab) -> None:
        first = lab.machines[0]
        for machine in lab.machines:
            follow = [] if machine is first else [f"replicaof {first.address} 6379"]
            config = machine.folder / "sentinel.conf"
            config.write_text(
                f"port 26379\nbind {machine.address}\nprotected-mode no\ndir {machine.folder}\n"
                f"sentinel monitor {MASTER} {first.address} 6379 2\n"
            )
            machine.commands = [_server(machine, *follow), ["redis-server", str(config), "--sentinel"]]
            machine.start()
            wait_for(redis.Redis(machine.address).ping, "redis-server")
        for sentinel in self._sentinel(lab).sentinels:  # one that does not know everybody yet cannot fail over
            wait_for(lambda sentinel=sentinel: self._knows_all(sentinel.sentinel_master(MASTER)), "a sentinel")
        _wait_for_replicas(lab, self.machines - 1)

    def is_ready(self, machine: Machine) -> bool:
        return _has_data(machine)

    def _knows_all(self, primary: dict[str, Any]) -> bool:
        return bool(primary["num-slaves"] == primary["num-other-sentinels"] == self.machines - 1)

    def _sentinel(self, lab: Lab) -> Sentinel:
        return Sentinel([(machine.address, 26379) for machine in lab.machines], **REDIS_TIMEOUTS)

    def leader(self, lab: Lab) -> Machine:
        address, _ = wait_for(lambda: self._sentinel(lab).discover_master(MASTER), "a primary")
        return next(machine for machine in lab.machines if machine.address == address)

    def store(self, lab: Lab) -> Store:
        return RedisStore(self._sentinel(lab).master_for(MASTER, **REDIS_TIMEOUTS))


class ConfirmedRedisStore(RedisStore):
    """redis-py with Sentinel. A write counts only once a replica has confirmed it."""

    def __init__(self, addresses: Sequence[str]) -> None:
        attempt = REDIS_TIMEOUTS | {"retry": Retry(NoBackoff(), 0)}  # the caller retries, and does not back off
        self._manager = Sentinel([(address, 26379) for address in addresses], sentinel_kwargs=attempt)
        super().__init__(self._manager.master_for(MASTER, **attempt))

    def put(self, key: str, number: int) -> None:
        try:
            _, replicas = self._client.pipeline(transaction=False).set(key, number).wait(1, WAIT_MS).execute()
        except redis.RedisError:
            self._find_primary()
            raise
        if not replicas:
            self._find_primary()
            raise LoadError("no replica has confirmed the write")

    def _find_primary(self) -> None:
        """Make the next attempt ask the best informed sentinel. redis-py would stay with one that is cut off."""
        self._manager.sentinels.sort(key=_config_epoch, reverse=True)
        self._client.connection_pool.disconnect()


def _config_epoch(sentinel: Any) -> int:
    """Return the number of the last failover that a sentinel knows of, or -1 if it does not respond."""
    try:
        return int(sentinel.sentinel_master(MASTER)["config-epoch"])
    except redis.RedisError:
        return -1


class RedisTuned(RedisSentinel):
    """The servers of ``python -m bench shop``, which sync each write, need a replica, and fail over after 2 s."""

    name = "Redis, Sentinel, tuned"

    def prepare(self, lab: Lab) -> None:
        self._servers = shop.RedisSentinel(lab.machines)
        self._sentinels = self._sentinel(lab).sentinels
        self._servers.start(zones=())
        self._servers.wait_until_whole()

    def is_ready(self, machine: Machine) -> bool:
        return _has_data(machine) and self._servers.is_whole()

    def stop(self, machine: Machine) -> None:
        self._servers.wait_until_whole()  # a primary that was cut off must become a replica first
        wait_for(self._sentinels_see_replicas, "the sentinels")
        self._servers.prepare_stop(machine)
        machine.stop()

    def _sentinels_see_replicas(self) -> bool:
        """Return whether all sentinels know the replicas' present role. They ask for it only every ten seconds."""
        replicas = [replica for sentinel in self._sentinels for replica in sentinel.sentinel_slaves(MASTER)]
        return all(one["role-reported"] == "slave" and one["master-link-status"] == "ok" for one in replicas)

    def store(self, lab: Lab) -> Store:
        return ConfirmedRedisStore([machine.address for machine in lab.machines])


class DynafastRedis(Dynafast):
    """dynafast, with the same client as `RedisSentinel`."""

    name = "dynafast, Redis client"
    redis_flag = "--redis"

    def leader(self, lab: Lab) -> Machine:
        """Return the machine with the most Redis clients. They stay where the last failover has sent them."""

        def clients(machine: Machine) -> int:
            with redis.Redis(machine.address, **REDIS_TIMEOUTS) as server:
                return int(wait_for(lambda: server.info("clients"), "dynafast")["connected_clients"])

        return max(lab.machines, key=clients)

    def store(self, lab: Lab) -> Store:
        sentinel = Sentinel([(machine.address, 6379) for machine in lab.machines], **REDIS_TIMEOUTS)
        return RedisStore(sentinel.master_for(MASTER, **REDIS_TIMEOUTS))


# ---- etcd


class EtcdStore:
    """Speaks JSON to etcd, and moves to the next node after a failed attempt, as etcd's own clients do."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = list(addresses)
        self._connection: http.client.HTTPConnection | None = None

    def _ask(self, path: str, body: dict[str, str]) -> Any:
        self._connection = self._connection or http.client.HTTPConnection(self._addresses[0], 2379, timeout=TIMEOUT_S)
        try:
            self._connection.request("POST", f"/v3/kv/{path}", json.dumps(body))
            response = self._connection.getresponse()
            told = json.loads(response.read())
            if response.status == http.client.OK:
                return told
            problem = str(told)
        except (OSError, http.client.HTTPException) as error:
            problem = str(error)
        self._connection.close()
        self._connection = None
        self._addresses.append(self._addresses.pop(0))
        raise LoadError(problem)

    def put(self, key: str, number: int) -> None:
        self._ask("put", {"key": _base64(key), "value": _base64(str(number))})

    def get(self, key: str) -> int | None:
        found = self._ask("range", {"key": _base64(key)}).get("kvs")
        return int(base64.b64decode(found[0]["value"])) if found else None


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Etcd(System):
    name = "etcd"

    def prepare(self, lab: Lab) -> None:
        members = ",".join(f"{machine.name}=http://{machine.address}:2380" for machine in lab.machines)
        for machine in lab.machines:
            client, peer = (f"http://{machine.address}:{port}" for port in (2379, 2380))
            where = ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer]
            where += ["--initial-advertise-peer-urls", peer, "--initial-cluster", members]
            machine.commands = [["etcd", "--name", machine.name, "--data-dir", "data", "--log-level", "error", *where]]
            machine.start()
        wait_for(lambda: self.leader(lab), "etcd")

    def is_ready(self, machine: Machine) -> bool:
        with closing(http.client.HTTPConnection(machine.address, 2379, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().status == http.client.OK

    def leader(self, lab: Lab) -> Machine:
        for machine in lab.machines:
            try:
                connection = http.client.HTTPConnection(machine.address, 2379, timeout=1)
                connection.request("POST", "/v3/maintenance/status", "{}")
                status = json.loads(connection.getresponse().read())
            except OSError:
                continue
            if status["leader"] == status["header"]["member_id"]:
                return machine
        raise LoadError("etcd has no leader")

    def store(self, lab: Lab) -> Store:
        return EtcdStore([machine.address for machine in lab.machines])


SYSTEMS: tuple[System, ...] = (
    Dynafast(),
    DynafastAtomic(),
    DynafastRedis(),
    RedisCluster(),
    RedisSentinel(),
    RedisTuned(),
    Etcd(),
)
