"""Resends, late copies and deleted tables: through the whole API in memory, and with a gateway that is paused."""

import http.client
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count
from threading import Event

import orjson
import pytest

from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.items import receipts
from dynafast.dynamodb.items.times import AGE_MAX_S
from dynafast.dynamodb.memory import sequential
from dynafast.dynamodb.operations import perform
from dynafast.dynamodb.steps import Write
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Table
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.testing import Cluster
from tests.dynamodb.bank import (
    ADA,
    ADD,
    COPIES,
    CREATE,
    DELETE,
    DROP,
    NAMED,
    PUT,
    TABLE,
    TRANSFER,
    Bank,
    code,
    ttl,
)
from tests.dynamodb.service import entry, item, placeholders


@pytest.mark.parametrize("name", COPIES)
def test_a_copy_gets_the_first_answer_and_changes_nothing(name):
    before, request, outcome, between = COPIES[name]
    bank = Bank()
    assert all(code(bank.send(*one)) == "ok" for one in before)
    first = bank.send(*request, "copied")
    assert code(first) == outcome
    assert all(code(bank.send(*one)) == "ok" for one in between)
    bank.advance(receipts.REMEMBERED_S - 2)

    def state():
        return [bank.send("Scan", NAMED), bank.run(catalog.read("bank")).table]

    expected = state()
    assert bank.send(*request, "copied") == first
    assert state() == expected


@pytest.mark.parametrize("expires", [False, True], ids=["deleted", "expired"])
def test_a_copy_that_stalls_in_its_gateway_and_then_at_a_node_changes_nothing(expires):
    """Its write expects an absent item. The item must not be absent again while that write can take effect."""
    bank = Bank()
    bank.send(*ttl(True))
    put = ("PutItem", {**NAMED, "Item": item(id="ada", until=int(bank.now) - 1)}) if expires else PUT
    steps = sequential(perform(bank.context("copied"), *put))
    step = next(steps)
    while not isinstance(step, Write):
        step = steps.send(bank.perform(step))
    assert code(bank.send(*put, "copied")) == "ok"
    if not expires:
        bank.send(*DELETE)
    bank.advance(AGE_MAX_S + TIMEOUT_MAX_MS / 1000)
    assert bank.perform(step) is None


def test_the_token_of_a_canceled_transaction_is_free_for_the_next_call():
    bank, request = Bank(), {**TRANSFER, "ClientRequestToken": "payment"}
    assert code(bank.send("TransactWriteItems", request)) == "TransactionCanceledException"
    bank.send(*PUT)
    assert [code(bank.send("TransactWriteItems", request)) for _ in range(2)] == ["ok", "ok"]
    assert bank.send("GetItem", ADA)["Item"] == item(id="ada", n=8)


def test_a_hot_item_remembers_500_requests_in_bounded_space():
    bank = Bank()
    for number in range(2000):
        assert bank.send("UpdateItem", ADD, str(number)) == {}
        bank.advance(0.01)
    assert bank.send("UpdateItem", ADD, "1936") == {}
    assert code(bank.send("UpdateItem", ADD, "1499")) == "InternalServerError"
    assert bank.send("GetItem", ADA)["Item"] == item(id="ada", n=2000)
    assert max(map(len, bank.contents().values())) < 9000


def test_receipts_of_what_is_gone_expire():
    bank = Bank()
    bank.send(*PUT)
    bank.send(*DELETE)
    bank.send("DeleteTable", {"TableName": "never"})
    assert len(bank.contents()) == 3
    assert bank.send("Scan", NAMED)["ScannedCount"] == 0
    assert bank.send("ListTables", {})["TableNames"] == ["bank"]
    bank.advance(receipts.REMEMBERED_S + 1)
    assert len(bank.contents()) == 1


def test_refusals_do_not_keep_an_expired_item_alive():
    bank = Bank()
    bank.send(*ttl(True))
    take = {
        **NAMED,
        "Item": item(id="lock", until=int(bank.now) - 500),
        "ConditionExpression": "attribute_not_exists(id)",
    }
    taken = []
    for _ in range(10):
        taken.append(code(bank.send("PutItem", take)) == "ok")
        bank.advance(receipts.REMEMBERED_S * 0.4)
    assert taken == [True, False, False, False] * 2 + [True, False]


def test_a_refusal_keeps_the_large_response_of_the_last_write():
    bank = Bank()
    update = {**ADA, "UpdateExpression": "SET a = :a", "ReturnValues": "ALL_NEW", **placeholders(a="x" * 10_000)}
    first = bank.send("UpdateItem", update, "copied")
    assert code(bank.send("DeleteItem", {**ADA, "ConditionExpression": "attribute_exists(b)"})) != "ok"
    assert bank.send("UpdateItem", update, "copied") == first


# ---- a transaction on the bank, and on another table that is deleted


def across(table, operation="TransactWriteItems"):
    """Return a request that adds 1 to Ada's account, and deletes an item of another table."""
    if operation == "TransactWriteItems":
        return operation, {"TransactItems": [{"Update": ADD}, {"Delete": {**ADA, "TableName": table}}]}
    texts = ["UPDATE bank SET n = n + 1 WHERE id = 'ada'", f"DELETE FROM {table} WHERE id = 'ada'"]
    return operation, {"TransactStatements": list(map(entry, texts))}


def bank_beside(table):
    bank = Bank()
    bank.send(*PUT)
    bank.send("CreateTable", {**TABLE, "TableName": table})
    return bank


def balance(bank):
    return int(bank.send("GetItem", ADA)["Item"]["n"]["N"])


# The register lies in the alphabetically first table.
@pytest.mark.parametrize("other", ["audit", "vault"])
@pytest.mark.parametrize("operation", ["TransactWriteItems", "ExecuteTransaction"])
@pytest.mark.parametrize("is_created_again", [False, True])
def test_a_resent_transaction_knows_its_commit_although_one_of_its_tables_is_gone(other, operation, is_created_again):
    bank = bank_beside(other)
    first = bank.send(*across(other, operation), "copied")
    assert code(first) == "ok"
    bank.send("DeleteTable", {"TableName": other})
    if is_created_again:
        bank.send("CreateTable", {**TABLE, "TableName": other})
    assert bank.send(*across(other, operation), "copied") == first
    assert balance(bank) == 8
    assert code(bank.send(*across(other, operation))) == ("ok" if is_created_again else "ResourceNotFoundException")


def test_a_transaction_that_has_missed_a_table_does_not_commit_once_that_exists():
    bank = Bank()
    bank.send(*PUT)
    assert code(bank.send(*across("audit"), "copied")) == "ResourceNotFoundException"
    bank.send("CreateTable", {**TABLE, "TableName": "audit"})
    assert code(bank.send(*across("audit"), "copied")) == "ResourceNotFoundException"
    assert balance(bank) == 7
    assert code(bank.send(*across("audit"))) == "ok"


def test_a_resent_transaction_whose_outcome_a_busy_item_has_forgotten_is_not_refused():
    bank = bank_beside("audit")
    bank.send(*across("audit"), "copied")
    bank.send("DeleteTable", {"TableName": "audit"})
    for _ in range(receipts.KEPT_MAX_COUNT):
        bank.send("UpdateItem", ADD)
    assert code(bank.send(*across("audit"), "copied")) == "InternalServerError"


@pytest.mark.parametrize("other", ["audit", "vault"])
def test_a_resend_tells_the_outcome_wherever_the_first_copy_stalls_while_a_table_is_deleted(other):
    outcomes = set()
    for stalled_at in count():
        bank = bank_beside(other)
        steps = sequential(perform(bank.context("copied"), *across(other)))
        try:
            step = next(steps)
            for _ in range(stalled_at):
                step = steps.send(bank.perform(step))
        except StopIteration:
            break
        bank.send("DeleteTable", {"TableName": other})
        outcome = code(bank.send(*across(other), "copied"))
        with suppress(StopIteration, ApiError):
            while True:
                step = steps.send(bank.perform(step))
        outcomes.add((outcome, balance(bank)))
    assert outcomes == {("ok", 8), ("ResourceNotFoundException", 7)}


# ---- real gateways


def post(address, operation, request, id=None):
    """Send a request, and return the connection on which its response will arrive."""
    connection = http.client.HTTPConnection(address, timeout=60)
    headers = {
        "X-Amz-Target": f"DynamoDB_20120810.{operation}",
        "Authorization": "AWS4-HMAC-SHA256 Credential=key/20260101/us-east-1/dynamodb/aws4_request, Signature=0",
        "amz-sdk-invocation-id": id or uuid.uuid4().hex,
    }
    connection.request("POST", "/", orjson.dumps(request), headers)
    return connection


def response(connection):
    with closing(connection):
        return orjson.loads(connection.getresponse().read())


def call(address, operation, request, id=None):
    """Send a request as an SDK does."""
    id = id or uuid.uuid4().hex
    for _ in range(10):
        body = response(post(address, operation, request, id))
        if code(body) not in ("ThrottlingException", "ServiceUnavailable", "InternalServerError"):
            break
    return body


@pytest.fixture(scope="module")
def gateways() -> Iterator[tuple]:
    with Cluster(1, durability="interval") as cluster:
        yield cluster, cluster.dynamodb(), cluster.dynamodb()


@pytest.fixture
def bank(gateways):
    address = gateways[2].address
    assert code(call(address, *CREATE)) == "ok"
    yield gateways
    assert code(call(address, *DROP)) == "ok"


def test_copies_in_a_paused_gateway_leave_the_next_table_alone(bank):
    """No receipt of the write survives. The gateway must notice how long it has lain in its socket."""
    _, slow, fast = bank
    slow.pause()
    try:
        copies = [post(slow.address, *PUT, "put"), post(slow.address, *DROP, "drop")]
        answers = [call(fast.address, *PUT, "put"), call(fast.address, *DROP, "drop"), call(fast.address, *CREATE)]
    finally:
        slow.resume()
    assert list(map(code, answers)) == ["ok"] * 3
    assert [code(response(copy)) for copy in copies] == ["ThrottlingException", "ok"]
    assert call(fast.address, "Scan", NAMED)["Items"] == []


def test_transactions_commit_while_both_gateways_keep_writing_their_items(bank):
    addresses, stop = [gateway.address for gateway in bank[1:]], Event()
    adds = [{**ADD, "Key": item(id=name)} for name in ("ada", "bob")]

    def hammer(address, add):
        count = 0
        while not stop.is_set():
            count += code(call(address, "UpdateItem", add)) == "ok"
        return count

    with ThreadPoolExecutor(8) as pool:
        counts = [pool.submit(hammer, address, add) for add in adds for address in addresses * 2]
        try:
            transaction = {"TransactItems": [{"Update": add} for add in adds]}
            outcomes = [code(response(post(addresses[0], "TransactWriteItems", transaction))) for _ in range(10)]
            gets = {"TransactItems": [{"Get": {**NAMED, "Key": add["Key"]}} for add in adds]}
            outcomes += [code(response(post(addresses[0], "TransactGetItems", gets))) for _ in range(5)]
        finally:
            stop.set()
    assert outcomes == ["ok"] * 15
    total = sum(int(one["n"]["N"]) for one in call(addresses[0], "Scan", NAMED)["Items"])
    assert total == 20 + sum(count.result() for count in counts)


def test_a_transaction_takes_its_turn_on_a_hundred_items(bank):
    puts = [{"Put": {**NAMED, "Item": item(id=str(number))}} for number in range(100)]
    assert code(call(bank[1].address, "TransactWriteItems", {"TransactItems": puts})) == "ok"
    assert call(bank[2].address, "Scan", NAMED)["Count"] == 100


AHEAD = """
import time
real, real_ns = time.time, time.time_ns
time.time, time.time_ns = (lambda: real() + 7200), (lambda: real_ns() + 7200 * 10**9)
from dynafast.cli.main import main
main()
"""


def test_a_gateway_whose_clock_is_ahead_sets_the_right_expiry(bank):
    cluster, right, _ = bank
    call(right.address, *ttl(True))
    until = int(time.time()) + 3600
    command = [sys.executable, "-c", AHEAD, "dynamodb", "--at", cluster.addresses[0], "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as wrong:
        try:
            address = wrong.stdout.readline().split()[1].removeprefix("http://")
            assert call(address, "PutItem", {**NAMED, "Item": item(id="ada", until=until)}) == {}
        finally:
            wrong.terminate()
    with cluster.client() as client:
        table = Table(catalog.decode(client.atomic.sorted_map(catalog.KEY)[b"bank"]).table)
        key, name = table.address(ADA["Key"])
        assert client.atomic.sorted_map(key).get(name).expires == pytest.approx(until + envelope.GRACE_S, abs=10)
