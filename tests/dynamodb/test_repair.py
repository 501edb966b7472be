"""Tables whose keys were copied at different moments are made whole."""

from contextlib import suppress
from random import Random

import pytest

from dynafast._ext.dynamodb.sized import Sized
from dynafast.dynamodb import layout
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.items import transactions
from dynafast.dynamodb.items.locks import Register
from dynafast.dynamodb.memory import sequential
from dynafast.dynamodb.repair import repair_tables
from dynafast.dynamodb.steps import Write
from tests.dynamodb.shop import Shop, add_index, item, scan, sized, write

ITEMS = [item(f"p{number}", number, color="red", size=number) for number in range(6)]


@pytest.fixture(scope="module")
def moments():
    """What was stored after each step of a transaction, and around the creation of an index."""
    shop = Shop()
    shop.put(*ITEMS)
    found = [shop.memory.contents()]
    actions = [
        transactions.Action(shop.table, one, lambda _, one=one: sized(one | {"color": {"S": "blue"}}))
        for one in ITEMS[:4]
    ]
    steps, result = sequential(transactions.write(shop.memory.context(), actions, token=None, fingerprint=b"")), None
    with suppress(StopIteration):
        while True:
            result = shop.memory.perform(step := steps.send(result))
            found += [shop.memory.contents()] if isinstance(step, Write) else []
    add_index(shop)
    return found + [shop.memory.contents()] * (len(found) // 2)


def half_copied(moments, seed):
    shop, random = Shop(create=False), Random(seed)
    for address in sorted(set().union(*moments)):
        write(shop, address, random.choice(moments).get(address))
    return shop


def is_whole(shop):
    table, items = shop.table, scan(shop)
    assert [one["p"] for one in items] == [one["p"] for one in ITEMS]
    for address, value in shop.memory.contents().items():
        if value.startswith(envelope.LOCK) or (
            layout.is_shard(address.key, layout.REGISTERS) and Register.decode(value).locked
        ):
            return False
        if value.startswith(envelope.STATE) and envelope.decode(value).epoch != table.epoch:
            return False
    shown = {name: [index.show(Sized(one, 0)).attributes for one in items] for name, index in table.indexes.items()}
    return all(scan(shop, name) == expected for name, expected in shown.items())


def test_a_half_copied_table_ends_without_locks_and_with_complete_indexes(moments):
    broken = 0
    for seed in range(40):
        shop = half_copied(moments, seed)
        broken += not is_whole(shop)
        assert shop.run(repair_tables) == {}
        assert is_whole(shop), seed
    assert broken > 30


def test_a_malformed_item_is_reported_and_the_others_are_repaired(moments):
    shop = half_copied(moments, 1)
    write(shop, address := shop.table.space.address(bytes(20)), b"DS9")
    assert list(shop.run(repair_tables)) == ["shop"]
    write(shop, address, None)
    assert is_whole(shop)
