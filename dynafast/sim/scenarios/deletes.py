"""Scenarios of reads and deletes that find nothing, although the key has a value somewhere."""

from functools import partial
from itertools import count, islice

from dynafast._ext.data.record import Record
from dynafast._ext.keys import item_key
from dynafast.client.calls import Call
from dynafast.client.calls.items import Items
from dynafast.client.calls.misses import MAY_BE_SPLIT
from dynafast.errors import DynafastError, UnavailableError
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, shaped
from dynafast.sim.scenarios.sessions import HOUR_MS
from dynafast.sim.workloads.programs import Begin, Program
from dynafast.sim.workloads.redis import RedisConnection

ITEM = item_key(b"cart", b"book")


def logout_before_the_hints(cluster: ScenarioCluster) -> None:
    """All members are up again, but a login still waits as a hint, for over a minute. A logout must outlast it."""
    replicas = cluster.holders(KEY)
    _write_during_outage(cluster, KEY, replicas)
    cluster.expect(_is_in_doubt(cluster, replicas[0], KEY), "the miss is in doubt")
    cluster.delete(replicas[0], KEY)
    cluster.wait(70)
    _expect_deleted(cluster, KEY)
    cluster.wait(2)
    cluster.expect(not _is_in_doubt(cluster, replicas[0], b"absent"), "the healthy cluster is certain")


def deletes_before_a_split_is_noticed(cluster: ScenarioCluster) -> None:
    """A replica takes values just as it is cut off. Deletes of each kind find nothing, and no node is in doubt yet."""
    one, _, three = cluster.holders(KEY)
    names = (b"key-%d" % number for number in count())
    single, bulk, redis = keys = list(islice((key for key in names if cluster.holders(key) == cluster.holders(KEY)), 3))
    shop = Program(cluster.sim, "shop")
    shop.call(lambda call: call.get_many(keys))
    cluster.wait(2)
    cluster.part([three])
    for key in keys:
        value = Record([(7, 1, time := three.node.coordinator.time)], [(7, 1, time, bytes(16), b"ada")])
        three.node.cluster.replica.merge(cluster.stored(key), value)
    cluster.wait(0.01)
    cluster.expect(not _is_in_doubt(cluster, one, single), "the node is certain")
    cluster.expect(shop.call(lambda call: call.delete(single)) is None, "the delete finds nothing")
    shop.call(lambda call: call.delete_many([bulk], {}))
    _redis(cluster, one, [b"DEL", redis], b":0")
    cluster.wait(100)
    cluster.heal()
    back = [key for key, found in shop.call(lambda call: call.get_many(keys, r=3)) if found]
    cluster.expect(not back, f"the outcome is no value, but {back} have one")


def logout_at_replicas_that_were_frozen(cluster: ScenarioCluster) -> None:
    """The replicas are frozen during a login. They take a logout before a heartbeat tells them what they missed."""
    replicas, fallback = cluster.holders(KEY), cluster.others(KEY)[0]
    cluster.wait(2)
    for host in replicas:
        host.running.pause()
    cluster.wait(2)
    cluster.put(fallback, KEY, b"ada", overwrite=True, ttl=HOUR_MS)
    cluster.part(replicas)
    cluster.wait(4)
    for host in replicas:
        host.running.resume()
    cluster.expect(_is_in_doubt(cluster, replicas[0], KEY), "the miss is in doubt")
    cluster.delete(replicas[0], KEY)
    _expect_deleted(cluster, KEY)


@shaped(nodes=3)
def logout_after_one_that_failed(cluster: ScenarioCluster) -> None:
    """A logout reaches one disk, and its node restarts. The next logout must not rely on that single tombstone."""
    one = cluster.holders(KEY)[0]
    cluster.put(one, KEY, b"ada", overwrite=True, w=3)
    _hold_repair(cluster)
    cluster.part([one])
    cluster.put(one, KEY, None, overwrite=True, w=1)
    for end in list(cluster.sim.network.ends.values()):
        cluster.sim.network.reset(end)
    one.kill()
    cluster.unite()
    cluster.restart(one)
    cluster.wait(1.5)
    cluster.expect(_is_in_doubt(cluster, one, KEY), "the miss is in doubt")
    _expect_deleted(cluster, KEY)


def del_without_a_replica(cluster: ScenarioCluster) -> None:
    """A Redis client deletes a key while all its replicas are down. The key stays deleted when they return."""
    replicas, fallback = cluster.holders(KEY), cluster.others(KEY)[0]
    _redis(cluster, fallback, [b"SET", KEY, b"ada"], b"+OK")
    cluster.take_down(*replicas)
    _redis(cluster, fallback, [b"DEL", KEY], b":0")
    cluster.heal()
    _redis(cluster, fallback, [b"GET", KEY], b"$-1")


def logout_without_a_replica(cluster: ScenarioCluster) -> None:
    """The library deletes keys while all their replicas are down, singly and in bulk, unless told to be strict."""
    replicas, other = cluster.holders(KEY), cluster.key_in(cluster.partition(KEY))
    shop = Program(cluster.sim, "shop")
    shop.call(lambda call: call.put_many([(KEY, b"ada"), (other, b"alan")], {}, overwrite=True))
    cluster.take_down(*replicas)
    cluster.expect(_is_refused(shop, lambda call: call.delete(KEY, pr=1)), "pr=1 is refused")
    cluster.expect(_is_refused(shop, lambda call: call.delete(KEY, sloppy=False)), "sloppy=False is refused")
    began_ns = cluster.world.now
    cluster.expect(not _is_refused(shop, lambda call: call.delete(KEY)), "the delete succeeds")
    cluster.expect(cluster.world.now - began_ns < 30 * MS, "the delete makes no pause")
    failed: dict[bytes, DynafastError] = {}
    shop.call(lambda call: call.delete_many([other], failed))
    cluster.expect(not failed, f"the bulk delete succeeds: {failed}")
    cluster.heal()
    found = shop.call(lambda call: call.get_many([KEY, other], r=3))
    cluster.expect(not any(result for _, result in found), f"the outcome is no value, not {found}")


def item_out_of_reach(cluster: ScenarioCluster) -> None:
    """The replicas that have an item are down. Its delete sees nothing, and must fail. With one down, a miss counts."""
    one, two, three = cluster.holders(ITEM)
    shop = Program(cluster.sim, "shop")
    delete = partial(Call.delete, key=ITEM, overwrite=False)
    cluster.take_down(three)
    cluster.expect(not _is_refused(shop, delete), "two replicas prove that there is no item")
    cluster.put(one, ITEM, b"1", sloppy=False)
    cluster.kill(one, two)
    cluster.start(three)
    cluster.wait(NOTICED_S)
    cluster.expect(_is_refused(shop, delete), "the delete fails")
    failed: dict[bytes, DynafastError] = {}
    shop.call(lambda call: call.delete_items(Items(b"cart", atomic=False), [b"book"], failed))
    cluster.expect(isinstance(failed.get(b"book"), UnavailableError), "the bulk delete fails")


def item_that_only_one_replica_has(cluster: ScenarioCluster) -> None:
    """Two replicas return without an item. The read of its delete must wait for the third, which is slower."""
    one, two, three = cluster.holders(ITEM)
    cluster.sim.network.lag_ns[one.name] = 10 * MS
    _write_during_outage(cluster, ITEM, [two, three])
    cluster.put(two, cluster.key_in(cluster.partition(ITEM)), b"times the replicas", w=3)
    seen = cluster.get(two, ITEM)
    cluster.expect(seen.values, "the item is found")
    cluster.put(two, ITEM, None, seen)
    _expect_deleted(cluster, ITEM)


def _is_in_doubt(cluster: ScenarioCluster, host: Host, key: bytes) -> bool:
    """Whether a get that finds nothing says that an outage may be hiding a value. Sessions rely on that."""
    return bool(cluster.ask(host, Op.GET, key, None)[4][5] & MAY_BE_SPLIT)


def _is_refused(program: Program, begin: Begin) -> bool:
    try:
        program.call(begin)
    except UnavailableError:
        return True
    return False


def _hold_repair(cluster: ScenarioCluster) -> None:
    """Stop all background work. That includes the refresh of views, so first let the last handovers become known."""
    states = [host.node.cluster for host in cluster.sim.running]
    cluster.until(lambda: not any(one.given for one in states), "all gifts are forgotten")
    cluster.until(lambda: len({one.membership.hash for one in states}) == 1, "all nodes have the same entries")
    cluster.until(lambda: all(one.is_current for one in states), "all views are current")
    for host in cluster.hosts:
        host.starved = True


def _write_during_outage(cluster: ScenarioCluster, key: bytes, away: list[Host]) -> None:
    """Write a key while some machines are down. They return, but get no hints yet."""
    cluster.take_down(*away)
    _hold_repair(cluster)
    cluster.put(cluster.sim.running[0], key, b"ada", overwrite=True, ttl=HOUR_MS)
    cluster.wait(4)
    cluster.start(*away)
    cluster.settle()
    cluster.wait(1)
    cluster.expect(not any(cluster.stores(host, key) for host in away), "the hints are not delivered yet")


def _redis(cluster: ScenarioCluster, host: Host, words: list[bytes], expected: bytes) -> None:
    task = Program(cluster.sim, f"redis.{cluster.world.events}").spawn(RedisConnection(host).command(*words))
    cluster.until(lambda: task.done, "the command ends")
    cluster.expect(task.result == expected + b"\r\n", f"the reply to {words} is {expected!r}, not {task.result}")


def _expect_deleted(cluster: ScenarioCluster, key: bytes) -> None:
    for host in cluster.hosts:
        host.starved = False
    found = cluster.outcome(key)
    cluster.expect(not found, f"the outcome is no value, not {found}")
