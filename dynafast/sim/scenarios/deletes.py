"""Scenarios of deletes whose read finds nothing, although the key has a value somewhere."""

from functools import partial

from dynafast._ext.keys import item_key
from dynafast.client.calls import Call
from dynafast.client.calls.items import Items
from dynafast.client.calls.keys import MAY_BE_SPLIT
from dynafast.errors import DynafastError, UnavailableError
from dynafast.protocol import Op
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, Stage, shaped
from dynafast.sim.scenarios.sessions import HOUR_MS
from dynafast.sim.workloads.programs import Begin, Program
from dynafast.sim.workloads.redis import RedisConnection

ITEM = item_key(b"cart", b"book")


def logout_before_the_hints(stage: Stage) -> None:
    """All members are up again, but a login still waits as a hint, for over a minute. A logout must outlast it."""
    replicas = stage.holders(KEY)
    _write_during_outage(stage, KEY, replicas)
    stage.delete(replicas[0], KEY)
    stage.wait(70)
    _expect_deleted(stage, KEY)
    stage.wait(2)
    stage.delete(replicas[0], b"absent")
    stage.expect(not stage.history(b"absent").writes, "the healthy cluster writes nothing for an absent key")


def logout_at_replicas_that_were_frozen(stage: Stage) -> None:
    """The replicas are frozen during a login. They take a logout before a heartbeat tells them what they missed."""
    replicas, fallback = stage.holders(KEY), stage.others(KEY)[0]
    stage.wait(2)
    for host in replicas:
        host.running.pause()
    stage.wait(2)
    stage.put(fallback, KEY, b"ada", overwrite=True, ttl=HOUR_MS)
    stage.part(replicas)
    stage.wait(4)
    for host in replicas:
        host.running.resume()
    stage.delete(replicas[0], KEY)
    _expect_deleted(stage, KEY)


@shaped(nodes=3)
def logout_after_one_that_failed(stage: Stage) -> None:
    """A logout reaches one disk, and its node restarts. The next logout must not rely on that single tombstone."""
    one = stage.holders(KEY)[0]
    stage.put(one, KEY, b"ada", overwrite=True, w=3)
    _hold_repair(stage)
    stage.part([one])
    stage.put(one, KEY, None, overwrite=True, w=1)
    for end in list(stage.sim.network.ends.values()):
        stage.sim.network.reset(end)
    one.kill()
    stage.unite()
    stage.restart(one)
    stage.wait(1.5)
    flags = stage.ask(one, Op.GET, KEY, None)[4][5]
    stage.expect(flags & MAY_BE_SPLIT, "the miss is in doubt")
    _expect_deleted(stage, KEY)


def del_without_a_replica(stage: Stage) -> None:
    """A Redis client deletes a key while all its replicas are down. The key stays deleted when they return."""
    replicas, fallback = stage.holders(KEY), stage.others(KEY)[0]
    _redis(stage, fallback, [b"SET", KEY, b"ada"], b"+OK")
    stage.take_down(*replicas)
    _redis(stage, fallback, [b"DEL", KEY], b":0")
    stage.heal()
    _redis(stage, fallback, [b"GET", KEY], b"$-1")


def logout_without_a_replica(stage: Stage) -> None:
    """The library deletes keys while all their replicas are down, singly and in bulk, unless told to be strict."""
    replicas, other = stage.holders(KEY), stage.key_in(stage.partition(KEY))
    shop = Program(stage.sim, "shop")
    shop.call(lambda call: call.put_many([(KEY, b"ada"), (other, b"alan")], {}, overwrite=True))
    stage.take_down(*replicas)
    stage.expect(_is_refused(shop, lambda call: call.delete(KEY, pr=1)), "pr=1 is refused")
    stage.expect(_is_refused(shop, lambda call: call.delete(KEY, sloppy=False)), "sloppy=False is refused")
    began_ns = stage.world.now
    stage.expect(not _is_refused(shop, lambda call: call.delete(KEY)), "the delete succeeds")
    stage.expect(stage.world.now - began_ns < 30 * MS, "the delete makes no pause")
    failed: dict[bytes, DynafastError] = {}
    shop.call(lambda call: call.delete_many([other], failed))
    stage.expect(not failed, f"the bulk delete succeeds: {failed}")
    stage.heal()
    found = shop.call(lambda call: call.get_many([KEY, other], r=3))
    stage.expect(not any(result for _, result in found), f"the outcome is no value, not {found}")


def item_out_of_reach(stage: Stage) -> None:
    """The replicas that have an item are down. Its delete sees nothing, and must fail. With one down, a miss counts."""
    one, two, three = stage.holders(ITEM)
    shop = Program(stage.sim, "shop")
    delete = partial(Call.delete, key=ITEM, overwrite=False)
    stage.take_down(three)
    stage.expect(not _is_refused(shop, delete), "two replicas prove that there is no item")
    stage.put(one, ITEM, b"1", sloppy=False)
    stage.kill(one, two)
    stage.start(three)
    stage.wait(NOTICED_S)
    stage.expect(_is_refused(shop, delete), "the delete fails")
    failed: dict[bytes, DynafastError] = {}
    shop.call(lambda call: call.delete_items(Items(b"cart", atomic=False), [b"book"], failed))
    stage.expect(isinstance(failed.get(b"book"), UnavailableError), "the bulk delete fails")


def item_that_only_one_replica_has(stage: Stage) -> None:
    """Two replicas return without an item. The read of its delete must wait for the third, which is slower."""
    one, two, three = stage.holders(ITEM)
    stage.sim.network.lag_ns[one.name] = 10 * MS
    _write_during_outage(stage, ITEM, [two, three])
    stage.put(two, stage.key_in(stage.partition(ITEM)), b"times the replicas", w=3)
    seen = stage.get(two, ITEM)
    stage.expect(seen.values, "the item is found")
    stage.put(two, ITEM, None, seen)
    _expect_deleted(stage, ITEM)


def _is_refused(program: Program, begin: Begin) -> bool:
    try:
        program.call(begin)
    except UnavailableError:
        return True
    return False


def _hold_repair(stage: Stage) -> None:
    for host in stage.hosts:
        host.starved = True


def _write_during_outage(stage: Stage, key: bytes, away: list[Host]) -> None:
    """Write a key while some machines are down. They return, but get no hints yet."""
    stage.take_down(*away)
    _hold_repair(stage)
    stage.put(stage.sim.running[0], key, b"ada", overwrite=True, ttl=HOUR_MS)
    stage.wait(4)
    stage.start(*away)
    stage.settle()
    stage.wait(1)
    stage.expect(not any(stage.stores(host, key) for host in away), "the hints are not delivered yet")


def _redis(stage: Stage, host: Host, words: list[bytes], expected: bytes) -> None:
    task = Program(stage.sim, f"redis.{stage.world.events}").spawn(RedisConnection(host).command(*words))
    stage.until(lambda: task.done, "the command ends")
    stage.expect(task.result == expected + b"\r\n", f"the reply to {words} is {expected!r}, not {task.result}")


def _expect_deleted(stage: Stage, key: bytes) -> None:
    for host in stage.hosts:
        host.starved = False
    found = stage.outcome(key)
    stage.expect(not found, f"the outcome is no value, not {found}")
