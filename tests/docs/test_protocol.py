"""The protocol pages match the code: byte for byte where they show bytes, and completely where they list."""

import re
from typing import Any

import cbor2
import pytest
from xxhash import xxh3_64_digest

from dynafast._ext.codec import FrameReader, frame, loads
from dynafast._ext.data.record import Record, open_context, seal_context
from dynafast.protocol import ERRORS, Op, Role, Scope, limits
from tests.core.harness import Cluster, Pipe
from tests.docs import document

FRAMES = document.frames()
EXCHANGES = document.exchanges()
# Every example by name, whether it is shown byte for byte or as items only.
EXAMPLES = EXCHANGES | {
    name: document.Exchange(name, shown.item, FRAMES[shown.answer].item)
    for name, shown in FRAMES.items()
    if shown.answer
}
CLUSTER, NODE = FRAMES["hello-node"].item[2]["cluster"], FRAMES["hello-node"].item[2]["node"]
NODES = [node["id"] for node in EXAMPLES["ring"].answer[2]["nodes"]]
SESSIONS = {
    "client": "hello-client ping put get delete get-three ring ring-key",
    "peer": "hello-peer store fetch fetch-same",
}
IN_SESSIONS = {name for names in SESSIONS.values() for name in names.split()}
WITH_PREFIX = {
    Scope.ALL_KEYS: "refused",
    Scope.NO_KEYS: "allowed",
    Scope.KEY: "`key` must have it",
    Scope.KEY_OR_NULL: "`key` must have it, or be null",
    Scope.HANDLER: "limited to it",
}
CODE = re.compile(r"[a-z]+(-[a-z]+)*")


def two_nodes() -> Cluster:
    """Start what the examples show: two nodes, two partitions, two replicas."""
    return Cluster(2, partitions=2, replicas=2)


def translated(item: Any, changes: dict[bytes, bytes]) -> Any:
    """Put the ids and contexts of a real node in the place of the document's."""
    if isinstance(item, list):
        return [translated(each, changes) for each in item]
    if isinstance(item, dict):
        return {key: translated(value, changes) for key, value in item.items()}
    return changes.get(item, item) if isinstance(item, bytes) else item


def assert_shape(real: Any, shown: Any, where: str, *, sized: bool) -> None:
    """The types, the lengths of arrays and the keys of maps are those of the document.

    An array of maps is a list: any number of them, the first like the first shown. *sized*: byte strings are as long as
    shown.
    """
    assert type(real) is type(shown), f"{where}: {real!r} where the document has {shown!r}"
    if isinstance(shown, dict):
        assert real.keys() == shown.keys(), where
        for key, value in shown.items():
            found = real[key][: len(value)] if key == "ops" else real[key]  # the document shortens that list
            assert_shape(found, value, f"{where}.{key}", sized=sized)
    elif isinstance(shown, list) and shown and isinstance(shown[0], dict):
        assert_shape(real[0], shown[0], f"{where}[0]", sized=sized)
    elif isinstance(shown, list):
        assert len(real) == len(shown), where
        for index, value in enumerate(shown):
            assert_shape(real[index], value, f"{where}[{index}]", sized=sized)
    elif isinstance(shown, bytes) and sized:
        assert len(real) == len(shown), where


def answer_to(pipe: Pipe, request: bytes) -> list[Any]:
    """Send a frame and run the cluster until the node has answered."""
    found: list[list[Any]] = []

    def there() -> bool:
        found.extend(pipe.answers())
        return bool(found)

    pipe.send_raw(request)
    pipe.member.cluster.run_until(there)
    (answer,) = found
    return answer


# ---- frames


def test_frames_cover_what_a_client_needs() -> None:
    """The sessions below use every frame of the document but the parts: none is shown and never tested."""
    answers = {shown.answer for shown in FRAMES.values()} - {None}
    assert FRAMES.keys() == (IN_SESSIONS - EXCHANGES.keys()) | answers | {"part-1", "part-2"}


@pytest.mark.parametrize("name", FRAMES)
def test_frame_read_by_plain_cbor2_is_the_item_printed(name: str) -> None:
    """A reader that knows nothing of dynafast sees what the document prints."""
    shown = FRAMES[name]
    assert int.from_bytes(shown.data[:4], "big") == len(shown.data) - 4
    assert cbor2.loads(shown.data[4:]) == shown.item


@pytest.mark.parametrize("name", FRAMES)
def test_frame_is_what_the_codec_makes(name: str) -> None:
    """The codec encodes the printed item to exactly these bytes, and reads them back, however they are cut."""
    shown = FRAMES[name]
    assert frame(shown.item) == shown.data
    assert loads(shown.data[4:]) == shown.item
    if not name.startswith("part"):
        reader = FrameReader()
        assert [item for byte in shown.data for item in reader.feed(bytes([byte]))] == [shown.item]


def test_parts_join_to_the_message_shown() -> None:
    """The two PART frames are the FOUND frame in two pieces; other messages may come between them."""
    reader = FrameReader()
    assert reader.feed(FRAMES["part-1"].data) == []
    assert reader.feed(FRAMES["pong"].data) == [FRAMES["pong"].item]
    assert reader.feed(FRAMES["part-2"].data) == [FRAMES["found"].item]


@pytest.mark.parametrize("role", SESSIONS)
def test_node_answers_requests_of_document(role: str) -> None:
    """A node takes the requests as they are shown, in that order, and answers with frames of the shape shown.

    Only what no two clusters share is exchanged before: the ids of cluster and node, and the context.
    """
    cluster = two_nodes()
    pipe = Pipe(cluster.members[0])
    changes = {CLUSTER: cluster.facts.cluster, NODE: cluster.members[0].node.cluster.own.id}
    for name in SESSIONS[role].split():
        _, request, expected = EXAMPLES[name]
        answer = answer_to(pipe, frame(translated(request, changes)))
        assert answer[:2] == expected[:2], name
        assert_shape(answer, expected, name, sized=name != "ring-key")
        if answer[0] == Op.WRITTEN:
            changes[expected[4]] = answer[4]
        if answer[0] == Op.ERROR:
            assert answer[2] == expected[2]
            assert answer[4] == expected[4]
        if answer[0] == Op.FOUND:
            assert [version[3:] for version in answer[2]] == [version[3:] for version in expected[2]]


@pytest.mark.parametrize("name", [name for name in EXCHANGES if name not in IN_SESSIONS])
def test_node_answers_exchanges_of_document(name: str) -> None:
    """Requests that are shown as items only are answered with items of the shape shown."""
    cluster = two_nodes()
    pipe = Pipe(cluster.members[0])
    ids = [member.node.cluster.own.id for member in cluster.members]
    changes = {CLUSTER: cluster.facts.cluster, **dict(zip(NODES, ids, strict=True))}
    changes[EXAMPLES["hello-peer"].request[2]["incarnation"]] = cluster.members[1].node.cluster.own.incarnation
    hello = translated(EXAMPLES["hello-peer"].request, changes)
    if name == "join":  # only a node that is not yet of the cluster may ask to join
        hello[2] |= {"cluster": None, "to": None}
    answer_to(pipe, frame(hello))
    shown = EXCHANGES[name]
    answer = answer_to(pipe, frame(translated(shown.request, changes)))
    assert answer[:2] == shown.answer[:2]
    assert_shape(answer, shown.answer, name, sized=False)


# ---- rules with numbers in them


def test_positions_are_the_hash_and_the_ring_agrees() -> None:
    """The document's positions are XXH3, and a node's partition of "cart" is the one computed from it."""
    positions = document.vectors("position")
    assert all(xxh3_64_digest(key) == position for key, position in positions)
    place = EXAMPLES["ring-key"].answer[2]
    assert dict(positions)[b"cart"] == place["position"].to_bytes(8, "big")
    assert place["partition"] == place["position"] >> 63
    assert two_nodes().client(0).ask(Op.RING, b"cart")[2]["position"] == place["position"]


def test_table_of_ring_holds_rows_of_replicas() -> None:
    """Row p of the table is N big-endian numbers of 16 bits, and names the nodes that "cart" prefers in order."""
    ring, place = EXAMPLES["ring"].answer[2], EXAMPLES["ring-key"].answer[2]
    width = 2 * ring["replicas"]
    assert len(ring["table"]) == width * ring["partitions"]
    row = ring["table"][width * place["partition"] : width * (place["partition"] + 1)]
    indexes = [int.from_bytes(row[i : i + 2], "big") for i in range(0, width, 2)]
    assert [ring["nodes"][index]["name"] for index in indexes] == place["preference"]


def test_context_is_sealed_as_described() -> None:
    """The context of the examples is what the peer protocol describes, and what the code makes and opens."""
    ((cluster,), (key,), (entries,), (writes,), (context,)) = document.vectors("context")
    assert (cluster, context) == (CLUSTER, FRAMES["found"].item[3])
    versions = [(*entry, id, b"") for entry, id in zip(entries, writes, strict=True)]
    assert seal_context(Record(entries, versions), key, cluster) == context
    assert [list(entry) for entry in open_context(context, key, cluster)] == entries


def test_digest_of_record_is_as_described() -> None:
    """The digest that FETCH shows is the hash that the peer protocol defines, of the record that STORE shows."""
    context, versions = EXAMPLES["store"].request[6]
    counted = len(context).to_bytes(8, "big")
    dots = [n.to_bytes(8, "big") for row in [*context, *versions] for n in row[:2]]
    digest = EXAMPLES["fetch-same"].request[3]
    assert digest.to_bytes(8, "big") == xxh3_64_digest(counted + b"".join(dots))
    assert Record(context, versions).digest() == digest


VERSIONS = {"WIRE_VERSION", "REVISION"}


def test_limits_are_those_of_the_package() -> None:
    """The table of limits has the numbers that the code goes by."""
    rows = document.table("limit |")
    assert {name: int(value) for name, value, _ in rows} == {name: getattr(limits, name) for name, _, _ in rows}
    assert {name for name in dir(limits) if name.isupper()} - {name for name, _, _ in rows} == VERSIONS
    assert f"version {limits.WIRE_VERSION}\n" in document.TEXT.partition("\n")[0] + "\n"


# ---- lists that must be complete


def row_of(op: Op) -> str:
    """Return the line of an operation in the protocol's tables. Only that of clients shows rights."""
    cells = [str(op.value), op.name, f"`{op.form}`", op.response if op.roles else ""]
    if Role.CLIENT in op.roles:
        cells += [f"`{op.right.name.lower()}`", WITH_PREFIX[op.scope]]
    return "| " + " | ".join(cells) + " |"


@pytest.mark.parametrize("op", Op, ids=lambda op: op.name)
def test_the_reference_has_the_row_of_every_operation(op: Op) -> None:
    for_clients = Role.CLIENT in op.roles or op <= Op.PART
    page = "docs/reference/protocol.md" if for_clients else "docs/internals/peer-protocol.md"
    row = row_of(op).replace("|  |", "| |")
    assert row in (document.ROOT / page).read_text(encoding="utf-8"), f"{page} lacks this line:\n{row}"


def test_the_reference_has_no_other_operations() -> None:
    assert sorted(int(number) for number, *_ in document.table("op |")) == sorted(Op)


def calls(source: str) -> list[str]:
    """Return the arguments of every call in *source* that names an error code."""
    found = []
    for match in re.finditer(r"\b(?:refuse|fail|_reject)\(", source):
        depth, end = 1, match.end()
        while depth:
            depth += {"(": 1, ")": -1}.get(source[end], 0)
            end += 1
        found.append(source[match.end() : end])
    return found


def codes_in(source: str) -> set[str]:
    """Return the error codes that a source file names: in ``code="..."``, and as arguments of refusals."""
    found = set(re.findall(r"\bcode(?:: str)? ?= ?\"([^\"]+)\"", source))
    for arguments in calls(source):
        texts = re.findall(r"\"([^\"]*)\"(?!\s*:)", arguments)
        found |= {text for text in texts if CODE.fullmatch(text)}
    return found


def test_what_the_document_says_of_a_code_after_a_put_is_what_clients_go_by() -> None:
    rows = {code: after for code, _, _, after in document.table("code |")}
    assert rows.keys() - {"refused", "error"} == ERRORS.keys(), "those two are never sent"
    assert {code for code, after in rows.items() if "unknown" in after} == {c for c in ERRORS if ERRORS[c].unknown}


def test_error_codes_of_document_are_those_of_the_code() -> None:
    """Every code that a source file names is in the table, and the table has no other."""
    sources = [*(document.ROOT / "dynafast").rglob("*.py"), *(document.ROOT / "_ext").rglob("*.p[xy][ix]")]
    sources = [path for path in sources if "dynamodb" not in path.relative_to(document.ROOT).parts]  # Amazon's codes
    found = set().union(*(codes_in(path.read_text(encoding="utf-8")) for path in sources))
    assert found == {code for code, *_ in document.table("code |")}


def test_outcome_of_put_is_unknown_for_two_codes_only() -> None:
    """What the client relies on when it asks another node: the document promises it for exactly these."""
    outcomes = {code: outcome for code, _, _, outcome in document.table("code |")}
    assert {code for code, outcome in outcomes.items() if outcome == "**unknown**"} == {"timeout", "uncertain"}
    assert set(outcomes.values()) == {"nothing", "**unknown**"}
