"""Restores on the in-memory driver, and what the janitor does with data that no gateway has written."""

from contextlib import suppress

import orjson
import pytest

from dynafast.dynamodb import errors
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.envelope import Lock, State
from dynafast.dynamodb.items import locks, queries, transactions
from dynafast.dynamodb.memory import sequential
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.restore import Mode, Refused, Restore
from dynafast.dynamodb.saved import SavedTables
from dynafast.dynamodb.steps import Address, Pause
from dynafast.dynamodb.tables import catalog
from tests.dynamodb.shop import Shop, add_index, item, key_schema, scan, sized, write

ITEMS = [item(f"p{number}", number, color="red", size=number) for number in range(10)]
LEDGER = Address(b"ledger/0123456789ab/items/0", b"paid")


@pytest.fixture
def shop():
    shop = Shop()
    shop.put(*ITEMS)
    return shop


def export(shop):
    return SavedTables(shop.memory.contents().items)


def restore(shop, saved, mode):
    table = saved.tables["shop"]
    task = Restore(shop.memory.context(own_cache=True), "shop", mode, table.prefix)
    shop.memory.run(task.begin(table.blueprint))
    shop.memory.run(task.add(filter(None, (saved.item(one, task.table) for one in saved.items(["shop"])))))
    shop.memory.run(task.finish())
    shop.memory.advance(1)  # other gateways' leases
    return task


def purge_twice(shop):
    for _ in range(2):
        shop.run(janitor.purge)
        shop.memory.advance(janitor.STRAGGLERS_S + 1)


def record_of(shop):
    return shop.memory.contents()[Address(catalog.KEY, b"shop")]


@pytest.mark.parametrize("mode", [Mode.FILL, Mode.OVERWRITE, Mode.RESET])
def test_a_recreated_table_keeps_its_new_items_and_only_a_fill_keeps_changed_ones(shop, mode):
    saved = export(shop)
    shop.call("DeleteTable")
    shop.create()
    shop.put(changed := item("p0", 0, color="blue"), new := item("new", 99, color="red"))
    counts = restore(shop, saved, mode).counts
    purge_twice(shop)
    first = changed if mode is Mode.FILL else ITEMS[0]
    assert scan(shop) == [first, *ITEMS[1:], new]
    assert len(scan(shop, "colors")) == 11
    assert counts == ({"written": 9, "kept": 1} if mode is Mode.FILL else {"written": 10})


def test_a_reset_brings_back_indexes_and_ttl_and_fills_them_without_a_janitor(shop):
    shop.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    saved = export(shop)
    shop.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": False, "AttributeName": "until"})
    shop.call("UpdateTable", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "colors"}}])
    add_index(shop, "colors", "size")
    add_index(shop, "sizes")
    shop.put(item("new", 99, color="red", until=int(shop.memory.now) + 1000))
    assert len(restore(shop, saved, Mode.FILL).shortfalls) == 2
    assert restore(shop, saved, Mode.RESET).warnings == ["the index sizes is not in the saved table, and is deleted"]
    assert list(shop.table.indexes) == ["colors"]
    assert not shop.table.indexes["colors"].backfilling
    purge_twice(shop)
    assert len(shop.all(queries.query, "colors", {"S": "red"}, None)) == 11
    shop.memory.advance(2000)
    assert scan(shop) == ITEMS


def test_a_comparison_writes_nothing_and_fails_for_a_table_that_is_gone_or_replaced(shop):
    saved, before = export(shop), shop.memory.contents()
    assert restore(shop, saved, Mode.COMPARE).counts == {"written": 10}
    assert shop.memory.contents() == before
    shop.call("DeleteTable")
    with pytest.raises(Refused, match="deleted since the export"):
        restore(shop, saved, Mode.COMPARE)
    shop.create()
    with pytest.raises(Refused, match="lacks 10 of its items"):
        restore(shop, saved, Mode.COMPARE)


def test_a_table_with_another_key_is_left_alone(shop):
    saved = export(shop)
    shop.call("DeleteTable")
    defined = [{"AttributeName": "p", "AttributeType": "S"}]
    shop.call("CreateTable", BillingMode="PAY_PER_REQUEST", KeySchema=key_schema("p"), AttributeDefinitions=defined)
    before = shop.memory.contents()
    with pytest.raises(Refused, match=r"has the key 'p' \(S\), and the saved one 'p' \(S\), 's' \(N\)"):
        restore(shop, saved, Mode.RESET)
    assert shop.memory.contents() == before
    with pytest.raises(ValueError, match="another key"):
        saved.item(next(saved.items(["shop"])), shop.table)


def test_a_deleted_table_that_awaits_the_janitor_is_not_in_an_export(shop):
    shop.call("DeleteTable")
    assert export(shop).tables == {}


def test_items_that_have_expired_since_are_not_written(shop):
    shop.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    shop.put(item("brief", 99, until=int(shop.memory.now) + 100))
    saved = export(shop)
    shop.call("DeleteTable")
    shop.memory.advance(200)
    assert restore(shop, saved, Mode.FILL).counts == {"written": 10, "expired": 1}


def test_a_sweep_repairs_an_index_whose_epoch_was_used_before(shop):
    """As after an import by an earlier release, which wrote the old catalog record back."""
    old = record_of(shop)
    add_index(shop)
    write(shop, Address(catalog.KEY, b"shop"), old)
    shop.memory.advance(1)
    add_index(shop)
    assert scan(shop, "sizes") == ITEMS


def forged(shop, edit):
    """Return the record of `shop` as that of a table `evil`, after *edit* has changed it."""
    parts = orjson.loads(record_of(shop).replace(b"shop", b"evil")[3:])
    edit(parts)
    return b"DT1" + orjson.dumps(parts)


def dropping(*spaces, registers=None, purged=None):
    return lambda parts: parts[1].append({"spaces": spaces, "registers": registers, "purged": purged})


@pytest.mark.parametrize(
    "edit",
    [
        dropping(["ledger/0123456789ab/items/", 1]),
        dropping(["ledger:", 1]),
        dropping(["evil/0123456789ab/items/", 10**12]),
        dropping(["evil/0123456789ab/items/", 1], purged="soon"),
        dropping(registers=["ledger/0123456789ab/items/", 1]),
        lambda parts: parts[0].update(prefix="ledger/0123456789ab/", epoch=5),
        lambda parts: parts[0].update(shards=10**12, epoch=5),
        lambda parts: parts[0].update(epoch="5"),
        lambda parts: parts[0]["description"].update(TableName="shop"),
        lambda parts: parts[0]["indexes"]["colors"].update(id="items"),
        lambda parts: parts[0].pop("description"),
        lambda parts: parts.append(None),
        lambda parts: parts.__setitem__(1, 7),
    ],
)
def test_a_forged_record_harms_only_its_own_table(shop, edit):
    write(shop, LEDGER, b"100")
    write(shop, Address(catalog.KEY, b"evil"), forged(shop, edit))
    write(shop, Address(catalog.KEY, b"evil\xff"), b"DT1[null,[]]")
    write(shop, Address(catalog.KEY, b"evil2"), b"DT1 is not JSON")
    add_index(shop)
    purge_twice(shop)
    shop.run(janitor.sweep_if_due)
    assert shop.memory.contents()[LEDGER] == b"100"
    assert scan(shop, "sizes") == ITEMS
    assert shop.call("DescribeTable")["Table"]["ItemCount"] == 10
    assert shop.run(tables.list_tables, {})["TableNames"] == ["shop"]
    with pytest.raises(errors.InternalServerError, match="'evil' is malformed"):
        shop.run(catalog.find, "evil")
    assert {name for name, table in export(shop).tables.items() if table.blueprint} == {"shop"}


@pytest.mark.parametrize("space", ["items", "transactions", "index"])
@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"DS1",
        b"DS1\0\0\0\1\0\0\0\1" + b"7[1]",
        b"DL1\0\0\0\2\0\0\0\0[]",
        b"DR1{}",
        b'DR1["a","f",0,true,[["ledger:0","00"]]]',
        b"DE1",
        envelope.encode(Lock(LEDGER, "attempt", State(), State())),
    ],
)
def test_forged_contents_harm_only_their_own_table(shop, space, value):
    write(shop, LEDGER, b"100")
    write(shop, Address(catalog.KEY, b"evil"), forged(shop, lambda parts: parts[0].update(epoch=1)))
    evil = shop.run(catalog.find, "evil")
    spaces = {"items": evil.space, "transactions": evil.registers, "index": evil.indexes["colors"].space}
    write(shop, spaces[space].address(b"name"), value)
    with suppress(Exception):  # the janitor logs it
        add_index(shop)
    shop.run(janitor.sweep_if_due)
    shop.memory.advance(1)
    assert shop.memory.contents()[LEDGER] == b"100"
    assert scan(shop, "sizes") == ITEMS
    assert shop.call("DescribeTable")["Table"]["ItemCount"] == 10
    shop.call("DeleteTable", TableName="evil")
    shop.call("DeleteTable")
    with suppress(errors.InternalServerError):
        shop.run(janitor.purge)
    assert not any(key.startswith(b"shop/") for key, _ in shop.memory.contents())


def test_a_register_of_another_table_cannot_commit_a_lock(shop):
    actions = [transactions.Action(shop.table, one, lambda _: None) for one in ITEMS[:2]]
    steps, result = sequential(transactions.write(shop.memory.context(), actions, token=None, fingerprint=b"")), None
    address = shop.table.address(ITEMS[0])
    while not isinstance(lock := envelope.decode(shop.memory.contents()[address]), Lock):
        result = shop.memory.perform(steps.send(result))
    write(shop, Address(catalog.KEY, b"evil"), forged(shop, lambda _: None))
    register = locks.Register(lock.attempt, "", 0.0, committed=True, locked=(address,))
    shop.memory.perform(register.store(shop.run(catalog.find, "evil").registers.address(b"name"), 0))
    shop.run(janitor.sweep)
    assert shop.get(ITEMS[0]) == ITEMS[0]


def live_briefly(shop, duty, steps_count):
    """Let a new gateway do a duty on a slow cluster, and die."""
    steps, result = sequential(duty(shop.memory.context(own_cache=True))), None
    with suppress(StopIteration):
        for _ in range(steps_count):
            step = steps.send(result)
            result = shop.memory.perform(step)
            shop.memory.advance(0 if isinstance(step, Pause) else 0.1)


def test_gateways_that_restart_all_the_time_finish_a_sweep_and_then_rest(shop):
    write(shop, surplus := shop.table.indexes["colors"].space.address(b"\xff" * 30), b"DE1" + bytes(8) + b"gone")
    lives = 0
    while shop.memory.contents().get(janitor.SWEEP) != janitor.SWEPT:
        live_briefly(shop, janitor.sweep_if_due, 40)
        lives += 1
        assert lives < 100
    assert lives > 10
    assert surplus not in shop.memory.contents()
    described = shop.call("DescribeTable")["Table"]
    assert (described["ItemCount"], described["TableSizeBytes"]) == (10, sum(sized(one).size for one in ITEMS))
    shop.put(item("new", 99))
    for count in (10, 11):
        shop.run(janitor.sweep_if_due)
        assert shop.call("DescribeTable")["Table"]["ItemCount"] == count
        shop.memory.advance(janitor.SWEEPS_S)


def test_gateways_that_restart_all_the_time_fill_an_index(shop):
    index = {"IndexName": "sizes", "KeySchema": key_schema("size"), "Projection": {"ProjectionType": "ALL"}}
    defined = [{"AttributeName": "size", "AttributeType": "N"}]
    shop.call("UpdateTable", AttributeDefinitions=defined, GlobalSecondaryIndexUpdates=[{"Create": index}])
    for _ in range(20):
        live_briefly(shop, janitor.rewrite, 60)
    assert not shop.table.indexes["sizes"].backfilling
    assert scan(shop, "sizes") == ITEMS
