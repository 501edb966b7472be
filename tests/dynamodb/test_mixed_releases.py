"""The first gateway, taken from the repository's history, serves the same store as this one."""

import importlib
import io
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.items import receipts
from dynafast.dynamodb.streams import batches
from tests.dynamodb.bank import ADA, ADD, COPIES, NAMED, Bank, code
from tests.dynamodb.service import item
from tests.dynamodb.streams import OFF, on

COMMIT = "a9cafe9"
ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def first(tmp_path_factory):
    """Return a function that imports a module of that gateway, whose package is renamed."""
    command = ["git", "-c", "safe.directory=*", "-C", ROOT, "archive", f"{COMMIT}:dynafast/dynamodb"]
    if (
        not (ROOT / ".git").exists()
        or (archive := subprocess.run(command, capture_output=True, check=False)).returncode
    ):
        pytest.skip(f"needs a clone with commit {COMMIT}")
    package = tmp_path_factory.mktemp("releases") / "first_gateway"
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
        files.extractall(package, filter="data")
    for path in package.rglob("*.py"):
        path.write_text(path.read_text().replace("dynafast.dynamodb", package.name))
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(package.parent)
        yield lambda name: importlib.import_module(f"{package.name}.{name}")
    for name in [name for name in sys.modules if name.startswith(package.name)]:
        del sys.modules[name]


class Earlier:
    """The first gateway, on the store of a `Bank`."""

    def __init__(self, first, bank):
        self._first, self._memory = first, first("memory").Memory()
        self._memory.__dict__ = bank.__dict__

    def run(self, operation, *arguments, id=None):
        return self._memory.run(operation(self._memory.context(id, own_cache=True), *arguments))

    def send(self, operation, request, id=None):
        try:
            return self.run(self._first("operations").perform, operation, request, id=id)
        except self._first("errors").ApiError as error:
            return error.body()

    def clean_up(self):
        for duty in ("rewrite", "purge", "sweep"):
            self.run(getattr(self._first("janitor"), duty))


@pytest.mark.parametrize("name", COPIES)
def test_the_first_gateway_reads_and_rewrites_whatever_has_a_receipt(first, name):
    before, request, outcome, between = COPIES[name]
    bank = Bank()
    earlier = Earlier(first, bank)
    assert all(code(earlier.send(*one)) == "ok" for one in before)
    bank.advance(1)
    assert code(bank.send(*request, "copied")) == outcome
    earlier.clean_up()
    assert all(code(earlier.send(*one)) == "ok" for one in between)
    bank.advance(receipts.REMEMBERED_S + 1)
    earlier.clean_up()
    for read in (("Scan", NAMED), ("ListTables", {})):
        assert earlier.send(*read) == bank.send(*read)


def test_the_first_gateway_does_not_take_a_refusal_for_a_success(first):
    bank, (_, request, _, (put,)) = Bank(), COPIES["failed condition"]
    bank.send(*request, "copied")
    bank.send(*put)
    assert code(Earlier(first, bank).send(*request, "copied")) == "InternalServerError"
    assert bank.send("GetItem", ADA)["Item"] == put[1]["Item"]


def test_both_gateways_write_a_hot_item_and_recognise_each_others_resends(first):
    bank = Bank()
    gateways = [bank, Earlier(first, bank)]
    for number in range(900):
        writer = number > 700 and number % 3 == 0
        assert gateways[writer].send("UpdateItem", ADD, str(number)) == {}
        assert gateways[not writer].send("UpdateItem", ADD, str(number)) == {}
    assert bank.send("GetItem", ADA)["Item"] == item(id="ada", n=900)


def test_the_first_gateway_cannot_write_past_a_stream_and_gets_its_table_back_whole(first):
    bank = Bank()
    earlier, name = Earlier(first, bank), NAMED["TableName"]
    earlier.send("UpdateItem", ADD)
    cached = earlier.run(first("catalog").load, name)
    assert code(bank.send("UpdateTable", NAMED | on())) == "ok"
    bank.run(janitor.rewrite(bank.context()))
    assert code(earlier.send("UpdateItem", ADD)) == code(earlier.send("DeleteTable", NAMED)) == "InternalServerError"
    with pytest.raises(first("errors").InternalServerError):  # a request that has stalled with the old definition
        earlier.run(first("storage").change, cached, ADA["Key"], lambda _: (None, {}))
    earlier.clean_up()
    bank.send("UpdateItem", ADD)
    assert code(bank.send("UpdateTable", NAMED | OFF)) == "ok"
    for duty in (janitor.close, janitor.rewrite, janitor.close):
        bank.run(duty(bank.context()))
        bank.advance(batches.KEPT_S)
    assert earlier.send("GetItem", ADA)["Item"] == item(id="ada", n=2)
