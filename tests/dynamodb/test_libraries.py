"""Unmodified libraries against three nodes. Each does its work with all nodes up, and again after one is killed."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from typing import Any

import awswrangler
import boto3
import flask
import flask_session
import pytest
from boto3.dynamodb.conditions import Attr, Key
from cachelib import DynamoDbCache
from celery import chord
from pynamodb import attributes, indexes
from pynamodb.connection import Connection
from pynamodb.exceptions import PutError, TransactWriteError
from pynamodb.models import Model
from pynamodb.transactions import TransactGet, TransactWrite

from dynafast.testing import Cluster, Gateway
from tests.cluster.load import eventually
from tests.libraries.celery_app import CELERY, deliver, write_shop

pytestmark = pytest.mark.filterwarnings("ignore")  # warnings of the libraries are theirs

Kill = Callable[[], None]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def gateway(cluster: Cluster) -> Gateway:
    return cluster.dynamodb()


@pytest.fixture
def kill(cluster: Cluster) -> Iterator[Kill]:
    """Kills a node, another one in each test. It is back for the next test."""
    node = cluster.nodes.pop(0)
    cluster.nodes.append(node)
    yield node.kill
    assert not node.running
    node.start()
    cluster.wait_until_up()


@pytest.fixture
def rounds(kill: Kill) -> Iterator[str]:
    """The names of two rounds, between which a node dies."""

    def both() -> Iterator[str]:
        yield "before"
        kill()
        yield "after"

    return both()


def create(gateway: Gateway, name: str, **keys: str) -> Any:
    table = boto3.resource("dynamodb", **gateway.boto3_options).create_table(
        TableName=name,
        KeySchema=[{"AttributeName": key, "KeyType": role} for key, role in zip(keys, ("HASH", "RANGE"), strict=False)],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": kind} for key, kind in keys.items()],
        BillingMode="PAY_PER_REQUEST",
    )
    table.wait_until_exists()
    return table


def test_boto3_client_and_table(gateway: Gateway, rounds: Iterator[str]) -> None:
    client = boto3.client("dynamodb", **gateway.boto3_options)
    table = create(gateway, "orders", user="S", number="N")
    for user in rounds:
        with table.batch_writer() as batch:
            for number in range(30):
                batch.put_item(Item={"user": user, "number": number, "tags": {"new"}, "price": Decimal("1.10")})
        key = {"user": user, "number": 7}
        changed = table.update_item(
            Key=key,
            UpdateExpression="ADD tags :paid SET price = price + :fee",
            ExpressionAttributeValues={":paid": {"paid"}, ":fee": Decimal("0.25")},
            ReturnValues="ALL_NEW",
        )
        assert changed["Attributes"] == {**key, "tags": {"new", "paid"}, "price": Decimal("1.35")}
        with pytest.raises(client.exceptions.ConditionalCheckFailedException):
            table.put_item(Item=key, ConditionExpression=Attr("number").not_exists())
        table.delete_item(Key={"user": user, "number": 8})
        found = table.query(
            KeyConditionExpression=Key("user").eq(user) & Key("number").between(6, 10), ScanIndexForward=False
        )
        assert [item["number"] for item in found["Items"]] == [10, 9, 7, 6]
        assert table.get_item(Key={"user": "before", "number": 7})["Item"]["price"] == Decimal("1.35")
    pages = client.get_paginator("scan").paginate(TableName="orders", PaginationConfig={"PageSize": 20})
    assert len({(item["user"]["S"], item["number"]["N"]) for item in pages.search("Items")}) == 58
    table.delete()
    table.wait_until_not_exists()
    assert "orders" not in client.list_tables()["TableNames"]


def test_awswrangler_reads_with_partiql(
    gateway: Gateway, rounds: Iterator[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in gateway.environment.items():
        monkeypatch.setenv(name, value)
    session, table = boto3.Session(), create(gateway, "readings", sensor="S", number="N")
    for sensor in rounds:
        with table.batch_writer() as batch:
            for number in range(12):  # more than one page
                batch.put_item(Item={"sensor": sensor, "number": number, "raw": "x" * 100_000})
        frame = awswrangler.dynamodb.read_partiql_query(
            'SELECT "number" FROM readings WHERE sensor = ? AND "number" <> ?', [sensor, 3], boto3_session=session
        )
        assert list(frame["number"]) == [0, 1, 2, *range(4, 12)]
    assert awswrangler.dynamodb.read_partiql_query("SELECT * FROM readings", boto3_session=session).shape == (24, 3)


def test_eight_threads_of_conditional_updates_lose_none(cluster: Cluster, gateway: Gateway, kill: Kill) -> None:
    """Through two gateways. Each update appends its name, so one that is lost or applied twice shows."""
    create(gateway, "counters", id="S").put_item(Item={"id": "c", "version": 0, "names": []})
    gateways = [gateway, cluster.dynamodb()]
    tables = [boto3.resource("dynamodb", **gateways[n % 2].boto3_options).Table("counters") for n in range(8)]

    def update(thread: int) -> None:
        table = tables[thread]
        for turn in range(8):
            while True:
                version = table.get_item(Key={"id": "c"})["Item"]["version"]
                try:
                    table.update_item(
                        Key={"id": "c"},
                        UpdateExpression="SET version = :next, #names = list_append(#names, :name)",
                        ConditionExpression="version = :seen",
                        ExpressionAttributeNames={"#names": "names"},
                        ExpressionAttributeValues={
                            ":seen": version,
                            ":next": version + 1,
                            ":name": [f"{thread}.{turn}"],
                        },
                    )
                except table.meta.client.exceptions.ConditionalCheckFailedException:
                    continue
                break
            if version == 20:
                kill()

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(update, range(8)))
    item = tables[0].get_item(Key={"id": "c"})["Item"]
    assert sorted(item["names"]) == [f"{thread}.{turn}" for thread in range(8) for turn in range(8)]
    assert item["version"] == 64
    gateways[1].stop()


def test_pynamodb_with_indexes_and_transactions(gateway: Gateway, rounds: Iterator[str]) -> None:
    class ByCity(indexes.GlobalSecondaryIndex):
        class Meta:
            projection = indexes.AllProjection()

        city = attributes.UnicodeAttribute(hash_key=True)

    class ByBalance(indexes.LocalSecondaryIndex):
        class Meta:
            projection = indexes.KeysOnlyProjection()

        bank = attributes.UnicodeAttribute(hash_key=True)
        balance = attributes.NumberAttribute(range_key=True)

    class Account(Model):
        class Meta:
            table_name, host, region, billing_mode = "accounts", gateway.endpoint, "us-east-1", "PAY_PER_REQUEST"

        bank = attributes.UnicodeAttribute(hash_key=True)
        owner = attributes.UnicodeAttribute(range_key=True)
        city = attributes.UnicodeAttribute()
        balance = attributes.NumberAttribute()
        version = attributes.VersionAttribute()
        by_city, by_balance = ByCity(), ByBalance()

    connection = Connection(host=gateway.endpoint, region="us-east-1")

    def transfer(payer: Account, payee: Account, amount: int) -> None:
        with TransactWrite(connection=connection) as transaction:
            transaction.update(payer, [Account.balance.add(-amount)], condition=Account.balance >= amount)
            transaction.update(payee, [Account.balance.add(amount)])

    Account.create_table(wait=True)
    for bank in rounds:
        ada, bob = Account(bank, "ada", city="Oslo", balance=100), Account(bank, "bob", city="Lima", balance=50)
        ada.save()
        bob.save()
        stale = Account.get(bank, "ada")
        transfer(ada, bob, 70)
        with pytest.raises(TransactWriteError) as refused:
            transfer(ada, bob, 70)
        assert [reason and reason.code for reason in refused.value.cancellation_reasons] == [
            "ConditionalCheckFailed",
            None,
        ]
        with pytest.raises(PutError):
            stale.save()
        with TransactGet(connection=connection) as transaction:
            futures = [transaction.get(Account, bank, owner) for owner in ("ada", "bob")]
        assert [future.get().balance for future in futures] == [30, 120]
        assert [account.owner for account in Account.by_balance.query(bank, scan_index_forward=False)] == ["bob", "ada"]
        bob.update([Account.city.set("Oslo")])
        assert Account.by_city.count("Lima") == 0
    assert sorted(account.balance for account in Account.by_city.query("Oslo", page_size=3)) == [30, 30, 120, 120]
    Account.delete_table()


def test_flask_session(gateway: Gateway, rounds: Iterator[str]) -> None:
    app = flask.Flask("shop")
    app.config.update(SESSION_TYPE="dynamodb", SESSION_DYNAMODB=boto3.resource("dynamodb", **gateway.boto3_options))
    flask_session.Session(app)

    @app.get("/<word>")
    def remember(word: str) -> list[str]:
        flask.session["words"] = [*flask.session.get("words", []), word]
        return flask.session["words"]

    @app.delete("/")
    def forget() -> str:
        flask.session.clear()
        return ""

    browser = app.test_client()
    assert [browser.get(f"/{word}").json for word in rounds] == [["before"], ["before", "after"]]
    browser.delete("/")
    assert browser.get("/again").json == ["again"]


def test_cachelib(gateway: Gateway, rounds: Iterator[str]) -> None:
    cache = DynamoDbCache(**gateway.boto3_options)
    for key in rounds:
        assert cache.set(key, {"cart": ["milk"]})
        assert not cache.add(key, "other")
        assert cache.get_many("before", "missing") == [{"cart": ["milk"]}, None]
        cache.inc("visits")
    assert cache.get("visits") == 2
    assert cache.delete("before")
    assert (cache.has("before"), cache.has("after")) == (False, True)
    assert cache.clear()
    assert cache.get("after") is None


def test_celery_with_a_real_worker(gateway: Gateway, rounds: Iterator[str], tmp_path: Path) -> None:
    shop = write_shop(tmp_path, f"dynamodb://@{gateway.address}/celery?ttl_seconds=600")
    assert shop.app.backend.endpoint_url == gateway.endpoint  # with a host name, Celery would take it for a region
    assert shop.app.backend.client.meta.endpoint_url == gateway.endpoint
    options = ["--pool", "solo", "--without-mingle", "--without-gossip"]
    with subprocess.Popen([*CELERY, "worker", *options], cwd=tmp_path, stdout=sys.stderr) as worker:
        try:
            for _ in rounds:
                result = chord((shop.add.s(number, 1) for number in range(4)), shop.total.s())()
                eventually(lambda result=result: deliver(tmp_path) or result.ready(), "the chord has run")
                assert result.get() == 10
                result.forget()
                assert shop.app.AsyncResult(result.id).state == "PENDING"
        finally:
            worker.terminate()
