"""PartiQL statements, alone, in batches and in transactions."""

from base64 import b64encode

import pytest

from dynafast.dynamodb.items import queries
from dynafast.dynamodb.operations import is_write
from dynafast.dynamodb.partiql import reads
from tests.dynamodb.service import Service, entry, item

KEY = "pk = 'a' AND sk = 1"
FIRST = item(pk="a", sk=1, n=1, gk="g", lk="z", tags={"x", "y"}, doc={"scores": [10, 20]})


def error_of(body):
    return body.get("__type", "").partition("#")[2]


class Statements(Service):
    def run(self, text, *parameters, **more):
        return self.send("ExecuteStatement", entry(text, *parameters, **more))

    def rows(self, text, *parameters):
        body = self.run(text, *parameters)
        assert "Items" in body, body
        return body["Items"]

    def pages(self, text, **more):
        found = []
        while len(found) < 50:
            body = self.run(text, **more)
            found.append([row["pk"]["S"] + row["sk"]["N"] for row in body["Items"]])
            if "NextToken" not in body:
                break
            more["NextToken"] = body["NextToken"]
        return found

    def batch(self, *texts):
        return self.send("BatchExecuteStatement", {"Statements": list(map(entry, texts))})

    def transact(self, *texts, **more):
        return self.send("ExecuteTransaction", {"TransactStatements": list(map(entry, texts)), **more})

    def first(self):
        return self.call("GetItem", Key=item(pk="a", sk=1)).get("Item")


@pytest.fixture
def db():
    service = Statements()
    for pk in "ab":
        for sk in (1, 2, 3):
            service.call("PutItem", Item=item(pk=pk, sk=sk, n=sk, gk="g", lk=str(9 - sk)))
    service.call("PutItem", Item=FIRST)
    return service


def test_literals_and_parameters_become_values(db):
    text = """insert into "things" value {'pk': ?, 'sk': -.5e1, 'q': 'it''s', 'l': [true, null, {'a': <<2, 1.0>>}],
        ?: ? /* the last */ } -- done"""
    assert db.rows(text, "new", "name", "?") == []
    expected = item(pk="new", sk=-5, q="it's", name="?")
    expected["l"] = {"L": [{"BOOL": True}, {"NULL": True}, {"M": {"a": {"NS": ["1", "2"]}}}]}
    assert db.rows("SELECT * FROM things WHERE pk = 'new';") == [expected]
    assert error_of(db.run(text, "new", "other", 1)) == "DuplicateItemException"


def test_columns_are_named_after_the_end_of_their_path(db):
    assert db.rows(f"""SELECT "n", doc['scores'][1], absent FROM things WHERE {KEY}""") == [
        item(n=1, **{"scores[1]": 20})
    ]


@pytest.mark.parametrize(
    ("where", "expected"),
    [
        ("pk = 'a' AND 2 <= sk", "a2 a3"),
        ("pk = 'a' AND sk > 1 AND sk < 3", "a2"),
        ("pk = 'a' AND (sk <= 2 OR sk BETWEEN 2 AND 3)", "a1 a2 a3"),
        ("pk IN ['b', 'a', 'b'] AND sk NOT IN (1, 2)", "b3 a3"),
        ("(pk = 'a' AND sk = 1) OR (pk = 'b' AND n != 1)", "a1 b2 b3"),
        ("pk = 'a' AND pk = 'b'", ""),
        ("pk = 'a' ORDER BY sk DESC", "a3 a2 a1"),
        ("pk IN ['a', 'b'] AND sk IN [1, 3] ORDER BY pk DESC, sk ASC", "b1 b3 a1 a3"),
        ("contains(tags, 'x') AND size(doc.scores) = 2 AND doc IS TUPLE", "a1"),
        ("pk = 'a' AND tags IS MISSING AND BEGINS_WITH(lk, '7') = false", "a3"),
        ("tags IS NOT MISSING OR pk = 'c'", "a1"),
    ],
)
@pytest.mark.parametrize("limit", [1, 2, 100])
def test_select_finds_each_matching_item_once(db, where, expected, limit):
    pages = db.pages(f"SELECT * FROM things WHERE {where}", Limit=limit)
    assert [row for page in pages for row in page] == expected.split()


def test_a_page_that_reaches_the_last_possible_key_has_no_token(db):
    assert db.pages("SELECT * FROM things WHERE pk = 'a' AND sk IN [1, 3]", Limit=1) == [["a1"], ["a3"]]
    assert db.pages("SELECT * FROM things WHERE pk = 'a' AND sk >= 2 ORDER BY sk DESC", Limit=2) == [["a3", "a2"]]


def test_a_page_reads_a_bounded_number_of_ranges(db, monkeypatch):
    monkeypatch.setattr(reads, "RANGES_MAX", 2)
    assert db.pages("SELECT * FROM things WHERE pk IN ['x', 'y', 'a'] AND sk = 1") == [[], ["a1"]]


def test_a_page_lists_an_item_once_that_moves_between_its_ranges(db, monkeypatch):
    read_range = queries.read_range

    def read_and_move(*arguments, **options):
        page = yield from read_range(*arguments, **options)
        db.rows(f"UPDATE things SET gk = 'h' WHERE {KEY}")
        return page

    monkeypatch.setattr(queries, "read_range", read_and_move)
    assert sorted(db.pages("SELECT * FROM things.global WHERE gk IN ['g', 'h'] AND sk = 1")[0]) == ["a1", "b1"]


def test_only_the_keys_that_a_statement_names_are_read(db):
    text = "SELECT * FROM things WHERE pk IN ['a', 'b'] AND sk = 2 AND n = 0"
    body = db.run(text, Limit=2, ConsistentRead=True, ReturnConsumedCapacity="TOTAL")
    assert body == {"Items": [], "ConsumedCapacity": {"TableName": "things", "CapacityUnits": 2}}


def test_a_token_belongs_to_its_statement(db):
    text = "SELECT * FROM things WHERE pk = ?"
    token = db.run(text, "a", Limit=1)["NextToken"]
    assert db.run(text, "b", NextToken=token)["message"] == "NextToken does not match request"
    for forged in ("é", "AAAA", b64encode(b'["", 0, {"pk": 1}]').decode()):
        assert db.run(text, "a", NextToken=forged)["message"] == "Invalid NextToken"


def test_an_index_shows_what_it_projects(db):
    assert db.rows("""SELECT * FROM things."global" WHERE gk = 'g' AND sk = 3 AND pk = 'b'""") == [
        item(pk="b", sk=3, gk="g")
    ]
    assert db.rows("SELECT n FROM things.local WHERE pk = 'a'") == [item(n=3), item(n=2), item(n=1)]
    assert db.rows("SELECT n FROM things.local WHERE n = 1") == []
    assert db.pages("SELECT * FROM things.local WHERE pk = 'a' ORDER BY lk DESC", Limit=2) == [["a1", "a2"], ["a3"]]


def test_update_changes_an_item_and_returns_what_is_asked(db):
    changes = "SET n = n + ?, doc.scores = list_append(doc.scores, [30]) REMOVE lk SET tags = set_delete(tags, <<'x'>>)"
    assert db.rows(f"UPDATE things {changes} WHERE {KEY} AND n = ? RETURNING MODIFIED NEW *", 5, 1) == [
        item(n=6, doc={"scores": [10, 20, 30]}, tags={"y"})
    ]
    assert db.rows(f"FROM things WHERE {KEY} AND n = ? SET tags = SET_ADD(tags, ?)", 6, {"z"}) == []
    assert db.first() == item(pk="a", sk=1, n=6, gk="g", tags={"y", "z"}, doc={"scores": [10, 20, 30]})


def test_where_is_the_condition_of_a_write(db):
    failed = db.run(f"DELETE FROM things WHERE {KEY} AND n = 2", ReturnValuesOnConditionCheckFailure="ALL_OLD")
    assert (error_of(failed), failed["Item"]) == ("ConditionalCheckFailedException", FIRST)
    assert db.rows(f"DELETE FROM things WHERE {KEY} AND n = 1 RETURNING ALL OLD *") == [FIRST]
    assert db.rows(f"DELETE FROM things WHERE {KEY} AND n = 2 RETURNING ALL OLD *") == []
    assert error_of(db.run(f"UPDATE things SET n = 1 WHERE {KEY}")) == "ConditionalCheckFailedException"
    assert db.first() is None


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("SLECT * FROM things", "Expected data manipulation"),
        ("SELECT * FROM things WHERE", "Unexpected term"),
        ("SELECT * FROM things WHERE n = 1 foo", "Unexpected token after expression"),
        ("SELECT * FROM things WHERE n = 1)", "Unexpected token after expression"),
        ("SELECT * FROM things t WHERE n = 1", "Aliasing is not supported"),
        ("SELECT * FROM things LIMIT 1", "Unsupported clause: LIMIT"),
        ("SELECT COUNT(*) FROM things", "Unexpected path component at 1:8:5"),
        ("SELECT a.b, b FROM things", "Duplicate identifiers in select clause: b"),
        ("SELECT * FROM things WHERE pk = ?", "Number of parameters"),
        ("SELECT * FROM things WHERE pk = 1", "data type in table's schema: Key pk"),
        ("SELECT * FROM absent WHERE n < true", "operator or function: <, operand type: BOOL"),
        ("SELECT * FROM things WHERE n = [1e126]", "supported range under root[0]"),
        ("SELECT * FROM things WHERE upper(n) = 1", "Unrecognized function: upper at 1:28:5"),
        ("SELECT * FROM things WHERE n = 1 ORDER BY sk", "non-optional hash key condition"),
        ("SELECT * FROM things WHERE pk = 'a' ORDER BY n", "must be part of the primary key"),
        ("SELECT * FROM things WHERE pk IN ['a', 'b'] ORDER BY sk", "Must have hash key in ORDER BY"),
        ("SELECT * FROM things.absent", "does not have the specified index"),
        ("SELECT n FROM things.global", "does not project [n]"),
        ("SELECT * FROM things.global WHERE gk = 'g' AND n = 1", "filter attributes: [n]"),
        ("INSERT INTO things VALUE {'pk': 'c'}", "should be present in the item: Key sk"),
        ("INSERT INTO things VALUE {'pk': 'c', 'sk': 1, 'gk': 1}", "Type mismatch for Index Key gk"),
        ("INSERT INTO things VALUE {'pk': 'c', 'sk': 1, 's': <<1, 'a'>>}", "Unsupported data type in Bag"),
        ("DELETE FROM things WHERE pk = 'a'", "mandatory equality on all key attributes"),
        (f"DELETE FROM things WHERE {KEY} OR n = 1", "mandatory equality on all key attributes"),
        (f"DELETE FROM things WHERE {KEY} RETURNING ALL NEW *", "Only RETURNING ALL OLD *"),
        (f"UPDATE things SET sk = 2 WHERE {KEY}", "part of the key"),
        (f"UPDATE things SET n = set_add(tags, <<'a'>>) WHERE {KEY}", "must equal the assignment value"),
        (f"UPDATE things.global SET n = 2 WHERE {KEY}", "not supported on an index"),
        (f"EXISTS(SELECT * FROM things WHERE {KEY} AND n = 1)", "only be used in ExecuteTransaction"),
        pytest.param("SELECT * FROM things WHERE " + "NOT " * 2000 + "n = 1", "levels of nesting", id="deep"),
        pytest.param("SELECT * FROM things WHERE n = " + "[" * 4000 + "]" * 4000, "levels of nesting", id="deep list"),
        pytest.param("SELECT * FROM things WHERE " + "n=1 OR " * 200 + "n=1", "too many operators", id="wide"),
        pytest.param("SELECT * FROM things".ljust(8193), "less than or equal to 8192", id="long"),
    ],
)
def test_a_bad_statement_is_refused_with_its_cause(db, text, message):
    assert message in db.refusal("ExecuteStatement", Statement=text)
    assert db.first() == FIRST


def test_the_statements_of_a_batch_fail_independently(db):
    responses = db.batch(
        f"UPDATE things SET n = 7 WHERE {KEY} RETURNING MODIFIED OLD *",
        "INSERT INTO things VALUE {'pk': 'a', 'sk': 2}",
        "DELETE FROM absent WHERE pk = 'a'",
        "DELETE",
    )["Responses"]
    assert responses[0] == {"TableName": "things", "Item": item(n=1)}
    codes = [response["Error"]["Code"] for response in responses[1:]]
    assert codes == ["DuplicateItem", "ResourceNotFound", "ValidationError"]
    found, absent, keyless = db.batch(
        f"SELECT n FROM things WHERE {KEY}", "SELECT * FROM things WHERE pk = 'c' AND sk = 1", "SELECT * FROM things"
    )["Responses"]
    assert (found["Item"], absent) == (item(n=7), {"TableName": "things"})
    assert "must specify the primary key" in keyless["Error"]["Message"]


def test_batches_and_transactions_neither_mix_nor_repeat(db):
    read, write = "SELECT * FROM things WHERE pk = 'b' AND sk = 1", f"DELETE FROM things WHERE {KEY}"
    for send in (db.batch, db.transact):
        assert error_of(send(read, write)) == error_of(send(write, write)) == "ValidationException"
    assert db.first() == FIRST


def test_a_transaction_applies_all_statements_once_or_none(db):
    add, check = (
        f"UPDATE things SET n = n + 1 WHERE {KEY}",
        "EXISTS(SELECT * FROM things WHERE pk = 'b' AND sk = 1 AND ",
    )
    reasons = db.transact(add, check + "n = 2)", "INSERT INTO things VALUE {'pk': 'b', 'sk': 2}")["CancellationReasons"]
    assert [reason["Code"] for reason in reasons] == ["None", "ConditionalCheckFailed", "DuplicateItem"]
    for _ in range(2):
        assert db.transact(add, check + "n = 1)", ClientRequestToken="once") == {"Responses": []}
    assert error_of(db.transact(add, ClientRequestToken="once")) == "IdempotentParameterMismatchException"
    read = db.transact(f"SELECT n FROM things WHERE {KEY}", "SELECT * FROM things WHERE pk = 'c' AND sk = 1")
    assert read == {"Responses": [{"Item": item(n=2)}, {}]}
    assert db.transact(add, add + " RETURNING ALL NEW *")["message"].startswith(
        "Validation failed in TransactStatements[1]"
    )


@pytest.mark.parametrize("operation", ["ExecuteStatement", "BatchExecuteStatement"])
@pytest.mark.parametrize(
    "text",
    [f"UPDATE things SET n = n + 1 WHERE {KEY} RETURNING ALL NEW *", "INSERT INTO things VALUE {'pk': 'c', 'sk': 1}"],
)
def test_a_resent_statement_gets_its_first_response(db, operation, text):
    db.call("PutItem", Item=item(pk="a", sk=1, n=1))
    request = entry(text) if operation == "ExecuteStatement" else {"Statements": [entry(text)]}
    first, again = (db.send(operation, request, request_id="same") for _ in range(2))
    assert first == again
    assert "Error" not in str(first)
    assert not error_of(first)


def test_the_statement_says_whether_a_request_writes():
    assert not is_write("ExecuteStatement", entry("-- DELETE\n/* */ select * from things"))
    assert is_write("ExecuteStatement", entry("-- SELECT\n/* */ delete from things"))
    assert is_write("ExecuteTransaction", {"TransactStatements": [1, entry("SELECT"), entry("FROM things SET a = 1")]})
