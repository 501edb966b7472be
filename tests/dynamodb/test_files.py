"""DynamoDB's own files go in and out: exports to S3, the output of a scan, and lines of typed JSON."""

import gzip
import hashlib
import json
import tracemalloc
from base64 import b64encode
from decimal import Decimal

import boto3
import pytest
from boto3.dynamodb.types import TypeDeserializer

from dynafast import BadRequestError
from dynafast.copies.formats import s3
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.table import Layout
from dynafast.copies.formats.typed import TypedReader
from dynafast.copies.table_files import TableSource, read_description
from dynafast.testing import Cluster
from tests.cluster.command import run, said
from tests.dynamodb.service import TABLE, item

NONE = Doubts([], print)
DIGITS = "12345678901234567890123456789012345678"
RICH = {
    **item(pk="é\U0001f600\n", sk=int(DIGITS), gk="g", lk="l"),
    "numbers": {"NS": [f"-0.{DIGITS}", "0." + "0" * 129 + "1", "9" * 38 + "0" * 88]},
    "binary": {"B": b64encode(bytes(range(256))).decode()},
    "binaries": {"BS": ["", "AP8="]},
    "Items": {"SS": ["", "a"]},
    "Item": {"M": {"list": {"L": [{"NULL": True}, {"BOOL": False}, {"M": {}}, {"L": []}, {"S": ""}]}}},
}
ITEMS = [RICH, *(item(pk="p", sk=number, gk="g", lk="l") for number in range(3))]
THROUGHPUT = {"NumberOfDecreasesToday": 0, "ReadCapacityUnits": 0, "WriteCapacityUnits": 0}
DESCRIBED = {
    "Table": {
        **{member: value for member, value in TABLE.items() if member != "BillingMode"},
        "TableStatus": "ACTIVE",
        "CreationDateTime": "2024-01-01T00:00:00+00:00",
        "ProvisionedThroughput": THROUGHPUT,
        "BillingModeSummary": {"BillingMode": "PAY_PER_REQUEST"},
        "GlobalSecondaryIndexes": [
            {**TABLE["GlobalSecondaryIndexes"][0], "IndexStatus": "ACTIVE", "ProvisionedThroughput": THROUGHPUT}
        ],
        "StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"},
        "LatestStreamArn": "arn:aws:dynamodb:eu-west-1:123456789012:table/things/stream/1",
    }
}


def lines(objects):
    return "".join(f"{json.dumps(one)}\n" for one in objects)


def scan_output(items, **members):
    return json.dumps({"Items": items, "Count": len(items), "ConsumedCapacity": None, **members}, indent=4)


def amazon_export(root, parts=(ITEMS[:1], [], ITEMS[1:]), **summary):
    directory = root / "prefix/AWSDynamoDB/01700000000000-0a1b2c3d"
    (directory / "data").mkdir(parents=True)
    entries = []
    for number, part in enumerate(parts):
        packed = gzip.compress(lines({"Item": one} for one in part).encode())
        (path := directory / f"data/{number}.json.gz").write_bytes(packed)
        md5 = b64encode(hashlib.md5(packed, usedforsecurity=False).digest()).decode()
        entries.append({"itemCount": len(part), "md5Checksum": md5, "dataFileS3Key": str(path.relative_to(root))})
    (directory / s3.STARTED).touch()
    (directory / s3.FILES).write_text(lines(entries))
    (directory / s3.SUMMARY).write_text(lines([{"itemCount": 4, "outputFormat": "DYNAMODB_JSON", **summary}]))
    return directory


def read(path):
    found = []
    for file in s3.list_files(path).files:
        with s3.opened(file.path) as source:
            found += [fields for _, fields in TypedReader("things", NONE).items(source)]
    return found


@pytest.mark.parametrize(
    "content",
    [
        lines(ITEMS).encode(),
        gzip.compress(lines({"Item": one} for one in ITEMS).encode()),
        json.dumps(ITEMS, ensure_ascii=False).encode("utf-8-sig"),
        scan_output(ITEMS).replace("\n", "\r\n").encode("utf-16"),  # PowerShell's redirection
        json.dumps(json.loads(scan_output(ITEMS)), sort_keys=True).encode(),
        (scan_output(ITEMS[:1], NextToken="x") + scan_output([]) + scan_output(ITEMS[1:])).encode(),
        json.dumps([{"Items": ITEMS[:2]}, {"LastEvaluatedKey": item(pk="p"), "Items": ITEMS[2:]}]).encode(),
    ],
    ids=["lines", "wrapped", "array", "powershell", "sorted", "pages", "array of pages"],
)
def test_files_are_read_as_people_save_them(tmp_path, content):
    (file := tmp_path / "saved.txt").write_bytes(content)
    assert read(file) == ITEMS


def test_an_attribute_may_be_called_item(tmp_path):
    (file := tmp_path / "items.json").write_text(
        lines([item(Item="a"), {"Item": item(Item="b")}, {"Item": item(S="c")}])
    )
    assert read(file) == [item(Item="a"), item(Item="b"), item(S="c")]


def test_a_scan_that_is_cut_anywhere_is_refused(tmp_path):
    whole, file = json.dumps(json.loads(scan_output(ITEMS[1:3]))), tmp_path / "scan.json"
    for length in range(1, len(whole)):
        file.write_text(whole[:length])
        with pytest.raises(BadRequestError, match="line 1"):
            read(file)


def test_a_scan_is_not_held_in_memory(tmp_path):
    (file := tmp_path / "scan.json").write_text(scan_output([item(pk="x" * 1000)] * 5000))
    tracemalloc.start()
    try:
        with s3.opened(file) as source:
            assert sum(1 for _ in TypedReader("things", NONE).items(source)) == 5000
        assert tracemalloc.get_traced_memory()[1] < file.stat().st_size / 5
    finally:
        tracemalloc.stop()


def test_an_export_is_found_from_any_of_its_paths_even_if_unpacked(tmp_path):
    directory = amazon_export(tmp_path)
    packed = directory / "data/0.json.gz"
    packed.with_suffix("").write_bytes(gzip.decompress(packed.read_bytes()))
    packed.unlink()
    (directory / "data/._2.json.gz").write_bytes(b"\0\5\x16\7")  # from macOS
    for path in (tmp_path, directory, directory / s3.SUMMARY, directory / "data"):
        assert read(path) == ITEMS


@pytest.mark.parametrize(
    ("summary", "harm", "cause"),
    [
        ({"outputFormat": "ION"}, None, "the format 'ION'"),
        ({"exportType": "INCREMENTAL_EXPORT"}, None, "incremental"),
        ({"itemCount": 5}, None, "lists 4 items"),
        ({}, lambda directory: (directory / "data/2.json.gz").unlink(), "lacks the data file '2.json.gz'"),
        ({}, lambda directory: (directory / "data/2.json.gz").write_bytes(gzip.compress(b"")), "checksum"),
        ({}, lambda directory: (directory / s3.SUMMARY).unlink(), "unfinished"),
        ({}, lambda directory: amazon_export(directory.parent / "other"), "several exports"),
    ],
)
def test_an_export_that_is_not_whole_is_refused(tmp_path, summary, harm, cause):
    directory = amazon_export(tmp_path, **summary)
    if harm is not None:
        harm(directory)
    with pytest.raises(BadRequestError, match=cause):
        read(tmp_path)


def puts(items):
    return [{"PutRequest": {"Item": one}} for one in items]


def respelled(value, spell):
    """Return a value with its types as Data Pipeline writes them."""
    ((tag, content),) = value.items()
    if tag == "M":
        content = {name: respelled(one, spell) for name, one in content.items()}
    return {spell(tag): [respelled(one, spell) for one in content] if tag == "L" else content}


def pipeline_items(spell=lambda tag: "nULLValue" if tag == "NULL" else tag[0].lower() + tag[1:]):
    return [{name: respelled(value, spell) for name, value in one.items()} for one in ITEMS]


def key_attributes(partition, sort, sort_type):
    return {
        "PartitionKey": {"AttributeName": partition, "AttributeType": "S"},
        "SortKey": {"AttributeName": sort, "AttributeType": sort_type},
    }


MODEL = {
    "ModelName": "Shop",
    "ModelMetadata": {"Version": "3.0"},
    "DataModel": [
        {"TableName": "others", "KeyAttributes": key_attributes("a", "b", "S"), "TableData": [item(a="a", b="b")]},
        {
            "TableName": "things",
            "KeyAttributes": key_attributes("pk", "sk", "N"),
            "GlobalSecondaryIndexes": [{"IndexName": "by-gk", "KeyAttributes": key_attributes("gk", "sk", "N")}],
            "TableData": ITEMS[:1],
            "TableFacets": [{"FacetName": "Empty"}, {"FacetName": "Rest", "TableData": ITEMS[1:]}],
        },
    ],
}
HIVE = "".join("\x02".join(f"{n}\x03{json.dumps(v)}" for n, v in one.items()) + "\n" for one in pipeline_items())


@pytest.fixture
def load(tmp_path, description):
    """Return a function that gives the items of a file, or else of the directory ``in``."""

    def load(content=None, delimiters=None, accept=()):
        path = tmp_path / "in"
        if content is not None:
            path.write_text(content if isinstance(content, str) else json.dumps(content, indent=2))
        asked = s3.TableFiles(path, "copy", description, None, False, "things", delimiters and Layout(delimiters))
        source = TableSource(asked, None, Doubts(map(Doubt, accept), print))
        source.check(print)
        return [one.attributes for _, one in source.items()]

    return load


@pytest.mark.parametrize(
    "content",
    [
        {"things": puts(ITEMS)},
        {"RequestItems": {"things": puts(ITEMS)}, "ReturnConsumedCapacity": "TOTAL"},
        lines([{"things": puts(ITEMS[:1])}, {"UnprocessedItems": {"things": puts(ITEMS[1:])}}]),
        puts(ITEMS),
        MODEL,
        lines(pipeline_items()),
        lines(pipeline_items(str.lower)),
        HIVE,
    ],
    ids=["batch", "cli input", "batches", "bare requests", "workbench", "pipeline", "pipeline 2", "hive"],
)
def test_the_files_of_amazons_tools_are_loaded(load, content):
    assert load(content) == ITEMS


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ({"others": puts(ITEMS)}, "batch-write requests are only for 'others'.*--as"),
        ({"things": [*puts(ITEMS), {"DeleteRequest": {"Key": item(pk="p", sk=1)}}]}, "no import deletes"),
        (MODEL | {"DataModel": MODEL["DataModel"][:1]}, "Workbench model are 'others'"),
        (MODEL | {"DataModel": [{"TableName": "things", "TableData": 7}]}, "Workbench model is malformed"),
        (HIVE + "rest", "line 5: .*Data Pipeline"),
        ('"pk","sk"\n"a","1"\n', "this is CSV.*aws dynamodb scan.*--format csv"),
        ('"pk (S)","sk (N)","on (BOOL)"\n"a","1","maybe"\n', "line 2: the attribute 'on' is invalid"),
        ('"PK (S)","SK (N)"\n"a","1"\n', "key is 'pk', but the file has 'PK'.*case-sensitive"),
        ('"pk (S)","Sk (N)"\n"a","1"\n', "key is 'sk', but the file has 'Sk'"),
        ('"pk (N)","sk (N)"\n"1","1"\n', "does not fit the table's key.*mismatch"),
        ('$ion_1_0 {Item:{pk:"a"}}', "Amazon Ion"),
    ],
)
def test_or_their_format_is_named(load, content, cause):
    with pytest.raises(BadRequestError, match=cause):
        load(content)


def test_requests_for_other_tables_are_left_out_only_on_request(load):
    requests = {"others": puts([item(a="b")]), "things": puts(ITEMS)}
    with pytest.raises(BadRequestError, match=r"other tables: 'others'.*--accept unused"):
        load(requests)
    assert load(requests, accept=["unused"]) == ITEMS


def test_csv_takes_its_types_from_its_header_or_else_from_the_table(load):
    assert load('"pk","sk","age","note"\n"007","1.0","30",""\n', ",") == [item(pk="007", sk=1, age="30")]
    header = '"pk (S)","sk (N)","tags (SS)","sizes (NS)","on (BOOL)","parts (L)","note (S)"\n'
    row = '"7","1","{ ""a"", ""b"" } ","{ 1, 2.5 }","true","[ { ""N"" : ""1"" } ]",\n'
    rich = {
        "tags": {"SS": ["a", "b"]},
        "sizes": {"NS": ["1", "2.5"]},
        "on": {"BOOL": True},
        "parts": {"L": [{"N": "1"}]},
    }
    assert load(header + row) == [item(pk="7", sk=1) | rich]


def test_a_csv_header_that_differs_from_the_table(load):
    assert load("pk (s),sk (n),PK (n)\na,1,\n") == [item(pk="a", sk=1)]
    with pytest.raises(BadRequestError, match="the file has 'PK'"):
        load("PK,SK\na,1\n", ",")
    with pytest.raises(BadRequestError, match=r"no field 'pk'.*the table's partition key"):
        load("id,sk\na,1\n", ",")


@pytest.mark.parametrize("content", ["[]", scan_output([]), '"pk (S)","sk (N)"\n'])
def test_a_file_may_have_no_items(load, content):
    assert load(content) == []


@pytest.mark.parametrize("content", ["", "\ufeff\r\n"])
def test_an_empty_file_is_doubtful(load, content):
    with pytest.raises(BadRequestError, match=r"the file is empty.*--accept empty"):
        load(content)
    assert load(content, accept=["empty"]) == []


def test_a_description_with_a_kms_key_is_doubtful(tmp_path):
    (file := tmp_path / "table.json").write_text(json.dumps(TABLE | {"SSEDescription": {"Status": "ENABLED"}}))
    with pytest.raises(BadRequestError, match=r"a KMS key.*--accept differences"):
        read_description(file, "things", NONE)


def test_a_description_may_have_numbers_and_booleans_in_quotes(tmp_path):
    def described(units, enabled):
        capacity = {"ProvisionedThroughput": {"ReadCapacityUnits": units, "WriteCapacityUnits": units}}
        table = TABLE | capacity | {"BillingMode": "PROVISIONED", "StreamSpecification": {"StreamEnabled": enabled}}
        table["GlobalSecondaryIndexes"] = [index | capacity for index in TABLE["GlobalSecondaryIndexes"]]
        (tmp_path / "table.json").write_text(json.dumps(table))
        return read_description(tmp_path / "table.json", "things", NONE)

    assert described("5", "false") == described(5.0, None) == described(5, False)
    with pytest.raises(BadRequestError, match="ReadCapacityUnits must be a whole number, not 'five'"):
        described("five", False)
    with pytest.raises(BadRequestError, match="StreamEnabled must be true or false"):
        described(5, "no")


def test_a_data_pipeline_export_must_have_the_files_of_its_manifest(load, tmp_path):
    (directory := tmp_path / "in/2024-01-01-00-00-00").mkdir(parents=True)
    entries = [{"url": f"s3://bucket/{directory.name}/{name}", "mandatory": True} for name in ("3f1c", "9a52")]
    (directory / "manifest").write_text(json.dumps({"name": "DynamoDB-export", "version": 3, "entries": entries}))
    (directory / "3f1c").write_text(lines(pipeline_items()[:1]))
    with pytest.raises(BadRequestError, match="lacks the data file '9a52'"):
        load()
    (directory / "9a52").write_text(lines(pipeline_items()[1:]))
    assert load() == ITEMS


@pytest.mark.parametrize("name", ["AWSDynamoDB/01-ab/data/0.json", "data/4bgxvuztfm3mbhq2kwmhpo7rny.json"])
def test_an_export_without_its_manifests_is_doubtful(load, tmp_path, name):
    (file := tmp_path / "in" / name).parent.mkdir(parents=True)
    file.write_text(lines({"Item": one} for one in ITEMS))
    with pytest.raises(BadRequestError, match=r"without its manifests.*--accept incomplete"):
        load()
    assert load(accept=["incomplete"]) == ITEMS
    file.rename(tmp_path / "in/own.json")
    assert load() == ITEMS


def test_a_scan_is_incomplete_if_its_last_page_has_a_continuation(load, tmp_path):
    (directory := tmp_path / "in").mkdir()
    (directory / "page-9.json").write_text(scan_output(ITEMS[:1], NextToken="more"))
    (directory / "page-10.json").write_text(scan_output(ITEMS[1:2]))
    assert load() == ITEMS[:2]
    (directory / "segment-2.json").write_text(scan_output(ITEMS[2:], LastEvaluatedKey=item(pk="p", sk=2)))
    with pytest.raises(BadRequestError, match=r"scan is incomplete.*--accept incomplete"):
        load()
    assert load(accept=["incomplete"]) == ITEMS


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, partitions=8, durability="interval") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def db(cluster, offline):
    return boto3.client("dynamodb", **cluster.dynamodb().boto3_options)


@pytest.fixture
def description(tmp_path):
    ttl = {"TimeToLiveDescription": {"TimeToLiveStatus": "ENABLED", "AttributeName": "until"}}
    (file := tmp_path / "table.json").write_text(json.dumps(DESCRIBED, indent=4) + json.dumps(ttl))
    return file


def test_a_described_stream_is_kept_and_checked(description):
    assert read_description(description, "things", NONE).view == "NEW_IMAGE"
    described = description.read_text()
    description.write_text(described.replace('"StreamEnabled": true', '"StreamEnabled": false'))
    assert read_description(description, "things", NONE).view is None
    description.write_text(described.replace("NEW_IMAGE", "SOME_IMAGE"))
    with pytest.raises(BadRequestError, match="streamViewType"):
        read_description(description, "things", NONE)


def test_every_kind_of_value_survives_a_round_trip(cluster, db, description, tmp_path):
    amazon_export(tmp_path / "in")
    words = ["import", tmp_path / "in", "--table", "first", "--description", description]
    status, text = said(run(cluster, *words))
    assert (status, "4 items written" in text, "gets no stream" in text) == (4, True, True), text
    status, text = said(run(cluster, *words, "--accept", "differences"))
    assert (status, "lacks the saved stream" in text) == (0, True), text
    assert run(cluster, "export", tmp_path / "out", "--table", "first").returncode == 0
    assert {path.stat().st_mode & 0o777 for path in (tmp_path / "out").rglob("*") if path.is_file()} == {0o600}
    [summary] = (tmp_path / "out").glob("AWSDynamoDB/*/manifest-summary.json")
    entries = (tmp_path / "out" / json.loads(summary.read_text())["manifestFilesS3Key"]).read_text().splitlines()
    packed = b"".join((tmp_path / "out" / json.loads(entry)["dataFileS3Key"]).read_bytes() for entry in entries)
    exported = [json.loads(line)["Item"] for line in gzip.decompress(packed).splitlines()]
    assert sorted(exported, key=lambda one: Decimal(one["sk"]["N"])) == [*ITEMS[1:], RICH]

    assert run(cluster, "import", tmp_path / "out", "--table", "second").returncode == 0
    assert [db.scan(TableName="second", IndexName=index)["Count"] for index in ("local", "global")] == [4, 4]
    assert db.describe_time_to_live(TableName="second")["TimeToLiveDescription"]["AttributeName"] == "until"
    got = db.get_item(TableName="second", Key={name: RICH[name] for name in ("pk", "sk")})["Item"]
    assert TypeDeserializer().deserialize(got["sk"]) == Decimal(DIGITS)
    assert (got["binary"]["B"], got["numbers"], got["Item"]) == (bytes(range(256)), RICH["numbers"], RICH["Item"])

    newer = ITEMS[1] | item(gk="newer")
    db.put_item(TableName="first", Item=newer)
    for options, status, expected in (([], 4, newer), (["--as-new"], 0, ITEMS[1])):
        assert run(cluster, "import", tmp_path / "out", "--table", "first", *options).returncode == status
        assert db.get_item(TableName="first", Key=item(pk="p", sk=0))["Item"] == expected


def test_amazons_files_replace_an_item_only_on_request(cluster, db, tmp_path):
    db.create_table(**{**TABLE, "TableName": "moved"})
    db.put_item(TableName="moved", Item=item(pk="unrelated", sk=0))
    words = ["import", amazon_export(tmp_path), "--table", "moved"]
    for _ in range(2):
        assert run(cluster, *words).returncode == 0
    newer = ITEMS[1] | item(gk="newer")
    db.put_item(TableName="moved", Item=newer)
    db.delete_item(TableName="moved", Key=item(pk="p", sk=1))
    status, text = said(run(cluster, *words))
    assert (status, "other values for 1 item" in text, "--as-new" in text) == (4, True, True), text
    for option, expected in (("--accept=existing", newer), ("--as-new", ITEMS[1])):
        assert run(cluster, *words, option).returncode == 0
        assert db.get_item(TableName="moved", Key=item(pk="p", sk=0))["Item"] == expected
        assert db.scan(TableName="moved")["Count"] == 5


def test_a_table_that_exists_gets_the_last_of_equal_keys_once_each_doubt_is_accepted(cluster, db, tmp_path):
    db.create_table(**{**TABLE, "TableName": "existing"})
    db.put_item(TableName="existing", Item=item(pk="p", sk=1, gk="old"))
    items = [item(pk="p", sk=1, gk="first"), item(pk="p", sk=1.0, gk="last"), item(pk="p", sk=2, gk=7)]
    (file := tmp_path / "scan.json").write_text(scan_output(items, NextToken="more"))
    words = ["import", file, "--table", "existing", "--as-new"]
    for doubt in ("differences", "incomplete", "duplicates"):
        status, text = said(run(cluster, *words))
        assert (status, f"--accept {doubt}" in text, db.scan(TableName="existing")["Count"]) == (4, True, 1), text
        words += ["--accept", doubt]
    assert run(cluster, *words).returncode == 0
    assert db.scan(TableName="existing", IndexName="global")["Items"] == [item(pk="p", sk=1, gk="last")]


@pytest.mark.parametrize(
    ("bad", "cause"),
    [
        ({"pk": "p", "sk": 1}, "the attribute 'pk' has no type"),
        (item(pk="p"), "Missing the key sk"),
        (item(pk="p", sk=int(DIGITS + "1")), "the attribute 'sk' is invalid: Attempting to store more than 38"),
    ],
)
def test_a_bad_item_is_named_before_anything_is_written(cluster, db, description, tmp_path, bad, cause):
    (file := tmp_path / "items.jsonl").write_text(lines([*ITEMS, bad]))
    status, text = said(run(cluster, "import", file, "--table", "refused", "--description", description))
    assert (status, "line 5" in text, cause in text) == (4, True, True), text
    assert "refused" not in db.list_tables()["TableNames"]


def test_a_plain_import_names_the_option(cluster, tmp_path):
    directory = amazon_export(tmp_path / "in")
    (file := tmp_path / "scan.json").write_text(scan_output(ITEMS))
    for words in ([directory], [directory / "data/0.json.gz"], [file, "--key", "pk"]):
        status, text = said(run(cluster, "import", *words))
        assert (status != 0, "--table NAME" in text) == (True, True), text
    assert "--description FILE" in said(run(cluster, "import", file, "--table", "absent"))[1]


def test_a_workbench_model_creates_its_table_and_csv_adds_to_it(cluster, db, tmp_path):
    (model := tmp_path / "model.json").write_text(json.dumps(MODEL))
    (rows := tmp_path / "results.csv").write_text("pk;sk;gk\nq;5;g\n")
    assert run(cluster, "import", model, "--table", "things", "--as", "modelled").returncode == 0
    assert run(cluster, "import", rows, "--table", "modelled", "--format", "csv").returncode == 0
    assert db.scan(TableName="modelled", IndexName="by-gk")["Count"] == 5
