"""Storage on the in-memory driver: order, paging, indexes, expiry, resends, transactions and the janitor."""

from base64 import b64encode
from contextlib import suppress
from decimal import Decimal
from functools import partial
from pathlib import Path
from typing import Any

import orjson
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from dynafast.dynamodb import errors
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import keys, numbers
from dynafast.dynamodb.items import indexes, queries, receipts, storage, transactions
from dynafast.dynamodb.memory import Memory, sequential
from dynafast.dynamodb.steps import Address, Operation, Pause, Read, Step, Together, Write, interpret
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized
from dynafast.errors import AccessDeniedError
from tests.dynamodb.shop import Shop, item, key_schema, scan, sized

STORED = Path(__file__).with_name("stored-format-1.json")


@pytest.fixture
def shop() -> Shop:
    return Shop()


NUMBERS = st.builds(
    lambda digits, exponent: f"{digits}E{exponent}", st.integers(1 - 10**38, 10**38 - 1), st.integers(-130, 88)
)
BINARIES = st.lists(st.sampled_from(b"\x00\x01\x02\xff"), min_size=1, max_size=3).map(bytes)


@given(NUMBERS, NUMBERS)
@example("1.0", "1")
@example("-1.5", "-1")
@example("1E-130", "0")
def test_numbers_sort_by_value(one: str, other: str) -> None:
    first, second = (keys.name_of({"S": "p"}, {"N": numbers.canonical(text)}) for text in (one, other))
    assert (first < second, first == second) == (Decimal(one) < Decimal(other), Decimal(one) == Decimal(other))


@given(BINARIES, BINARIES, BINARIES)
def test_bounds_hold_exactly_the_matching_keys(key: bytes, low: bytes, high: bytes) -> None:
    value, first, second = ({"B": b64encode(data).decode()} for data in (key, low, high))
    expected = {"=": key == low, "<": key < low, "<=": key <= low, ">": key > low, ">=": key >= low}
    cases = [((operator, first), matches) for operator, matches in expected.items()]
    for condition, matches in [
        *cases,
        (("begins_with", first), key.startswith(low)),
        (("BETWEEN", first, second), low <= key <= high),
    ]:
        start, stop = keys.bounds({"S": "p"}, condition)
        for rest in (b"", b"\xff\xff"):  # index entries have more after the key
            assert (start <= keys.name_of({"S": "p"}, value) + rest < stop) == matches, condition


@pytest.mark.parametrize("forward", [True, False])
def test_queries_page_in_order(shop: Shop, forward: bool) -> None:
    items = [item("a", number, color="red") for number in range(-3, 7)]
    shop.put(*items, item("b", 1, color="blue"))
    for index, partition in ((None, "a"), ("colors", "red")):
        pages = shop.pages(queries.query, index, {"S": partition}, (">", {"N": "-2"}), forward=forward, limit=4)
        ordered = items[2:] if forward else items[:1:-1]
        assert pages == [ordered[:4], ordered[4:], []]


def test_a_page_ends_with_the_item_that_reaches_a_megabyte(shop: Shop) -> None:
    shop.put(*(item("a", number, color="red", text="x" * 300_000) for number in range(5)))
    assert [len(page) for page in shop.pages(queries.query, None, {"S": "a"}, None)] == [4, 1]
    assert [len(page) for page in shop.pages(queries.scan, "colors")] == [5], "only projected attributes count"


@pytest.mark.parametrize("index", [None, "colors"])
@pytest.mark.parametrize("segments", [1, 3, 200])
def test_segments_list_each_item_once(shop: Shop, index: str | None, segments: int) -> None:
    items = [item(f"p{number % 70}", number % 3, color=f"c{number % 20}") for number in range(150)]
    shop.put(*items)
    found = []
    for segment in range(segments):
        found += (part := shop.all(queries.scan, index, segment=segment, segments=segments, limit=7))
        assert {queries.segment_of(shop.table, shop.table.indexes.get(index or ""), one, segments) for one in part} <= {
            segment
        }
    assert sorted(map(str, found)) == sorted(map(str, items))


def test_an_index_is_sparse_projects_and_follows_its_items(shop: Shop) -> None:
    shop.put(item("a", 1, color="red", note="n", secret="s"), item("a", 2), item("a", 3, color="red"), item("a", 3))
    assert shop.all(queries.scan, "colors") == [item("a", 1, color="red", note="n")]
    assert shop.all(queries.scan, "colors", whole=True) == [item("a", 1, color="red", note="n", secret="s")]
    assert len(shop.memory.contents()) == 1 + 3 + 1, "the definition, the items and one entry"


def test_an_added_index_gets_the_items_whose_key_fits(shop: Shop) -> None:
    shop.put(item("a", 1, size=5), item("a", 2, size="large"), item("a", 3))
    index = {"IndexName": "sizes", "KeySchema": key_schema("size"), "Projection": {"ProjectionType": "ALL"}}
    defined = [{"AttributeName": "size", "AttributeType": "N"}]
    shop.call("UpdateTable", AttributeDefinitions=defined, GlobalSecondaryIndexUpdates=[{"Create": index}])
    assert shop.table.indexes["sizes"].backfilling
    shop.run(janitor.rewrite)
    assert not shop.table.indexes["sizes"].backfilling
    assert shop.all(queries.scan, "sizes") == [item("a", 1, size=5)]


def test_ttl_applies_to_existing_items_and_can_be_switched_off(shop: Shop) -> None:
    def switch(enabled: bool) -> None:
        shop.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": enabled, "AttributeName": "until"})
        shop.run(janitor.rewrite)

    now = int(shop.memory.now)
    times = [now - 10, now + 1000, now - 6 * 365 * 86400, "soon", 10**30]
    shop.put(*(item("a", number, until=time, color="red") for number, time in enumerate(times)))
    switch(True)
    assert len(shop.all(queries.scan, None)) == 5
    shop.memory.advance(receipts.REMEMBERED_S + 1)
    assert [one["s"]["N"] for one in shop.all(queries.scan, "colors")] == ["1", "2", "3", "4"]
    switch(False)
    shop.memory.advance(2000)
    shop.run(janitor.sweep)
    assert len(shop.memory.contents()) == 1 + 4 + 4, "the expired item's entry is gone too"
    described = shop.call("DescribeTable")["Table"]
    assert (described["ItemCount"], described["GlobalSecondaryIndexes"][0]["ItemCount"]) == (4, 4)


def expire(shop: Shop, numbers: range, *, staying: list[int]) -> None:
    shop.call("UpdateTimeToLive", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    shop.put(*(item("a", number, until=int(shop.memory.now), color="red") for number in numbers))
    shop.put(*(item("a", number, color="red") for number in staying))
    shop.memory.advance(receipts.REMEMBERED_S + 1)


def test_a_query_deletes_the_entries_of_expired_items(shop: Shop) -> None:
    expire(shop, range(200), staying=[200])
    page = shop.run(queries.query, shop.table, shop.table.indexes["colors"], {"S": "red"}, None, limit=1)
    assert [one.attributes for one in page.items] == [item("a", 200, color="red")]
    assert len(shop.memory.contents()) == 1 + 1 + 1, "the definition, the item and its entry"


def test_a_read_token_passes_the_entries_of_expired_items_and_soon_stops_deleting(shop: Shop) -> None:
    def refusing(step: Step) -> Operation[Any]:
        if isinstance(step, Write):
            refused.append(step)
            raise AccessDeniedError("this token may only read", code="forbidden")
        return (yield step)

    expire(shop, range(200), staying=[200])
    refused: list[Write] = []
    query = queries.query(shop.memory.context(), shop.table, shop.table.indexes["colors"], {"S": "red"}, None)
    assert len(shop.memory.run(interpret(sequential(query), refusing)).items) == 1
    assert len(refused) == queries.FETCH_FIRST_COUNT


@pytest.mark.parametrize("read", [(queries.query, "colors", {"S": "red"}, None), (queries.scan, "colors")])
def test_a_page_with_an_item_ends_after_many_entries_of_expired_items(shop: Shop, monkeypatch, read) -> None:
    monkeypatch.setattr(queries, "SKIPPED_MAX_COUNT", 20)
    expire(shop, range(600), staying=[0, 599])
    assert [[one["s"]["N"] for one in page] for page in shop.pages(*read)] == [["0"], ["599"], []]


def test_deleting_frees_everything_even_after_a_straggler(shop: Shop) -> None:
    shop.put(*(item(f"p{number}", 1, color="red") for number in range(20)))
    table = shop.table
    shop.call("UpdateTable", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "colors"}}])
    shop.run(janitor.purge)
    assert len(shop.memory.contents()) == 1 + 20
    shop.call("DeleteTable")
    shop.run(janitor.purge)
    assert len(shop.memory.contents()) == 1
    with pytest.raises(errors.ResourceNotFound):
        shop.run(storage.change, table, item("late", 1), lambda _: (sized(item("late", 1)), {}))
    assert table.address(item("late", 1)) in shop.memory.contents()
    shop.memory.advance(janitor.STRAGGLERS_S + 1)
    shop.run(janitor.purge)
    assert shop.memory.contents() == {}


def test_no_gateway_still_uses_a_deleted_table_once_its_name_is_taken_again(shop: Shop) -> None:
    other = shop.memory.context(own_cache=True)
    old = shop.memory.run(catalog.find(other, "shop"))
    shop.call("DeleteTable")
    shop.create()
    new = shop.memory.run(catalog.find(other, "shop"))
    assert old is not None
    assert new is not None
    assert new.id == shop.table.id != old.id


def test_a_resend_gets_the_first_response_or_an_error_but_is_not_applied(shop: Shop) -> None:
    def count(text: str, old: Sized | None) -> tuple[Sized | None, dict[str, Any]]:
        new = item("a", 1, text=text, n=int(old.attributes["n"]["N"]) + 1 if old else 1)
        return sized(new), {"Attributes": new}

    def send(request: str, text: str) -> str:
        response = shop.run(storage.change, shop.table, item("a", 1), partial(count, text), request=request)
        return str(orjson.loads(orjson.dumps(response))["Attributes"]["n"]["N"])

    large = "x" * 1000
    assert [send("one", ""), send("two", large), send("two", large), send("three", ""), send("one", "")] == list(
        "12231"
    )
    with pytest.raises(errors.InternalServerError, match="has been applied"):
        send("two", large)
    assert send("four", "") == "4"


def test_a_token_commits_once_for_ten_minutes(shop: Shop) -> None:
    actions = [transactions.Action(shop.table, item("a", n), lambda _, n=n: sized(item("a", n))) for n in (1, 2)]
    send = partial(shop.run, transactions.write, actions, token="token")
    assert send(fingerprint=b"1") == [(None, sized(item("a", 1))), (None, sized(item("a", 2)))]
    assert send(fingerprint=b"1") is None
    with pytest.raises(errors.IdempotentParameterMismatch):
        send(fingerprint=b"2")
    shop.memory.advance(601)
    assert send(fingerprint=b"2") is not None


def test_a_canceled_transaction_gives_each_reason_and_writes_nothing(shop: Shop) -> None:
    def refuse(_: Sized | None) -> None:
        raise errors.ConditionalCheckFailed

    before = shop.memory.contents()
    decisions = [refuse, lambda _: sized(item("a", 1)), refuse]
    actions = [transactions.Action(shop.table, item("a", n), decide) for n, decide in enumerate(decisions)]
    with pytest.raises(errors.TransactionCanceled, match=r"\[ConditionalCheckFailed, None, ConditionalCheckFailed\]"):
        shop.run(transactions.write, actions, token=None, fingerprint=b"")
    assert shop.memory.contents() == before


def test_data_of_the_first_format_stays_readable() -> None:
    """The file has a table with an index, a receipt, and a transaction whose gateway died after its commit."""
    shop = Shop(create=False)
    for key, name, value in orjson.loads(STORED.read_bytes()):
        shop.memory.perform(Write(Address(key.encode(), bytes.fromhex(name)), value.encode("latin-1"), 0))
    expected = [item("a", -15, color="red"), item("a", 2, color="red", note="new"), item("b", 3, color="red")]
    assert [shop.get(one) for one in expected] == expected
    assert shop.all(queries.query, "colors", {"S": "red"}, None) == expected
    assert shop.run(storage.change, shop.table, expected[0], None, request="first") == {"kept": 1}
    shop.run(janitor.sweep)
    assert shop.all(queries.scan, "colors") == expected


def test_an_unknown_format_is_an_error_and_is_not_overwritten(shop: Shop) -> None:
    shop.memory.perform(Write(shop.table.address(item("a", 1)), b"DS9 of the future", 0))
    for use in (shop.get, shop.put):
        with pytest.raises(errors.InternalServerError, match="Upgrade this gateway"):
            use(item("a", 1))


def run_janitors(memory: Memory, duties: dict[Operation[Any], float], seconds: float) -> None:
    """Run operations side by side. *duties* has the time at which each continues."""
    end = memory.now + seconds
    while duties[duty := min(duties, key=duties.__getitem__)] < end:
        memory.now = max(memory.now, duties[duty])
        step = next(duty)
        while not isinstance(step, Pause):
            step = duty.send(memory.perform(step))
        duties[duty] = memory.now + step.seconds


def test_another_janitor_takes_over_when_the_lease_has_expired(shop: Shop) -> None:
    def janitor_duties() -> dict[Operation[Any], float]:
        together = next(janitor.run(shop.memory.context(own_cache=True)))
        assert isinstance(together, Together)
        return {sequential(duty): shop.memory.now for duty in together.operations}

    shop.put(item("a", 1))
    address = shop.table.address(item("a", 1))
    run_janitors(shop.memory, janitor_duties(), 1)  # it takes the lease, and dies
    shop.call("DeleteTable")
    second = janitor_duties()
    run_janitors(shop.memory, second, janitor.LEASE_S - 1)
    assert address in shop.memory.contents()
    run_janitors(shop.memory, second, janitor.LEASE_S)
    assert address not in shop.memory.contents()


def test_a_surplus_entry_is_swept_even_if_somebody_else_rewrites_its_item_first(shop: Shop) -> None:
    shop.put(item("a", 1))
    index, address = shop.table.indexes["colors"], shop.table.address(item("a", 1))
    surplus, (_, version) = index.space.address(b"name and mark"), shop.memory.perform(Read(address))
    shop.memory.run(indexes.add([surplus], address, version))
    sweep = indexes.sweep(shop.memory.context(), index, surplus, indexes.Entry(address, version, "00"))
    step = sweep.send(shop.memory.perform(next(sweep)))
    shop.put(item("a", 1, note="other"))
    with suppress(StopIteration):
        while True:
            step = sweep.send(shop.memory.perform(step))
    assert surplus not in shop.memory.contents()


def test_a_scan_of_a_small_table_reads_few_shards(monkeypatch: pytest.MonkeyPatch) -> None:
    shop = Shop()
    items = [item(f"p{number}", number) for number in range(10)]
    shop.put(*items)
    steps, perform = [], shop.memory.perform
    monkeypatch.setattr(shop.memory, "perform", lambda step: steps.append(step) or perform(step))
    assert scan(shop) == items
    assert len(steps) < 30
