"""Results of calls: what they show of an answer, and that they can be compared, printed and pickled."""

import copy
import pickle
from collections import namedtuple
from collections.abc import Sequence

import pytest

from dynafast import AtomicValue, Change, ChangePage, GetResult, Page, PutResult, Receipt, Version, lww
from dynafast._ext.client.link import Link
from dynafast._ext.client.messages import Request
from dynafast.errors import PeerProtocolError
from dynafast.protocol import Op
from tests.client.fake import CLUSTER, FOUND, WRITTEN, pack

OLD = Version(7, 1, 1000, b"a" * 16, b"milk")
NEW = Version(3, 2, 2000, b"b" * 16, b"bread", 5 << 16)
RECEIPT = Receipt(2, 3, 2, 1, 0, sloppy=True, forwarded=False)


def answer(op: int, fields: list[object], result: type, *, encode=pack) -> GetResult | PutResult:
    """The result of a request that a node answers with these fields."""
    link = Link("n:1", cluster=None, now=0.0)
    link.connected(0.0)
    link.output(0.0, 0)
    link.receive(pack([0, 0, {"version": 1, "role": "node", "cluster": CLUSTER, "revision": 1}]), 0.0)
    ticket = link.send(Request(op, (b"k",), {}, timed=True, result=result, resolver=lww), 5.0, None)
    link.output(0.0, 0)
    link.receive(encode([FOUND if op == Op.GET else WRITTEN, ticket.number, *fields]), 0.0)
    return ticket.response


def found(*versions: Version, encode=pack) -> GetResult:
    rows = [list(version) if version.end else list(version[:5]) for version in versions]
    return answer(Op.GET, [rows, b"context", [2, 3, 2, 1, 0, 1], 9], GetResult, encode=encode)


@pytest.mark.parametrize("versions", [[], [OLD], [NEW], [OLD, NEW]])
def test_a_read_shows_what_the_node_has_answered_the_oldest_version_first(versions: list[Version]) -> None:
    read = found(*reversed(versions))
    assert read == GetResult(versions, b"context", RECEIPT, lww)
    assert (read.versions, read.context, read.receipt) == (tuple(versions), b"context", RECEIPT)
    assert read.value == (versions[-1].value if versions else None)
    assert bool(read) is read.found is bool(versions)


def test_a_write_shows_what_the_node_has_answered() -> None:
    written = answer(Op.PUT, [[7, 1, 1000], 1, None, [2, 2, 2, 0, 2, 2], 9, None], PutResult)
    receipt = Receipt(2, 2, 2, 0, 2, sloppy=False, forwarded=True)
    assert written == PutResult((7, 1), 1000, 1, None, receipt)
    assert written != PutResult((7, 1), 1000, 2, None, receipt)


@pytest.mark.parametrize("result", [found(OLD), found(OLD, NEW), PutResult((1, 2), 3, 1, b"c", RECEIPT)])
def test_results_are_hashed_and_pickled_by_their_fields(result: GetResult | PutResult) -> None:
    assert pickle.loads(pickle.dumps(result)) == result
    assert hash(pickle.loads(pickle.dumps(result))) == hash(result)


@pytest.mark.parametrize("result", [found(), found(OLD, NEW), PutResult((1, 2), 3, 1, b"c", RECEIPT)])
@pytest.mark.parametrize(
    "use",
    [
        "[*x], len(x), x[0], x[-1], x[1:3], [*reversed(x)], x.receipt in x",
        "x._asdict(), x._fields, x._make(x) == x, tuple(x._replace(context=b'other'))",
        "x == tuple(x), tuple(x) == x, x != (), {tuple(x): 1}[x]",
        "isinstance(x, Sequence), x.__match_args__, copy.copy(x) == x, copy.deepcopy(x) == x",
    ],
)
def test_results_behave_as_named_tuples(result: GetResult | PutResult, use: str) -> None:
    real = namedtuple("Real", result._fields)(*[getattr(result, name) for name in result._fields])  # noqa: PYI024
    names = {"Sequence": Sequence, "copy": copy}
    assert eval(use, {**names, "x": result}) == eval(use, {**names, "x": real})


def test_results_match_sequence_patterns_and_refuse_unknown_fields() -> None:
    result = found(OLD)
    match result:
        case [versions, _, _, _]:
            assert versions == result.versions
        case _:
            pytest.fail("not a sequence")
    with pytest.raises(ValueError, match="no fields named"):
        result._replace(value=b"")


def test_every_valid_encoding_of_an_answer_is_read() -> None:
    """Here the outermost array has no definite length, and the request id takes 8 bytes."""

    def encode(item: list[object]) -> bytes:
        body = pack(item)[4:]
        loose = b"\x9f" + body[1:2] + b"\x1b" + item[1].to_bytes(8) + body[3:] + b"\xff"
        return len(loose).to_bytes(4) + loose

    assert found(OLD, NEW, encode=encode) == found(OLD, NEW)


@pytest.mark.parametrize(
    "fields",
    [
        [[[1, 1, 1, b"short", b"v"]], None, [1] * 6, 0],
        [[[1, 1, -1, bytes(16), b"v"]], None, [1] * 6, 0],
        [[], "text", [1] * 6, 0],
        [[], None, [1] * 5, 0],
        [[], None, [1] * 6, None],
        [[], None, [True] * 6, 0],
    ],
)
def test_malformed_answers_are_refused(fields: list[object]) -> None:
    with pytest.raises(PeerProtocolError):
        answer(Op.GET, fields, GetResult)


def test_results_have_a_short_repr() -> None:
    strict = Receipt(2, 2, 2, 0, 2, sloppy=False, forwarded=False)
    milk = OLD._replace(value=b"milk")
    large = OLD._replace(value=b"x" * 100_000)
    start = f"b'{'x' * 60}'... (100,000 bytes)"
    change = Change(b"cart", b"tea", False, 0, (), None, 0, 0, False, b"", bytes(500))
    shown = {
        "<GetResult: not found>": GetResult([], None, strict),
        "<GetResult: b'milk'>": GetResult([milk], b"context", strict),
        f"<GetResult: {start}, sloppy>": GetResult([large], b"context", RECEIPT),
        "<GetResult: 5 siblings [b'milk', b'milk', b'milk', and 2 more]>": GetResult([milk] * 5, b"c", strict),
        "<PutResult: replicas=2, live=1>": PutResult((1, 2), 3, 1, b"context", strict),
        f"AtomicValue(value={start}, version=7, expires=None)": AtomicValue(large.value, 7, None),
        "<Page: 1,000 items, with a cursor>": Page([large] * 1000, b"cursor"),
        "<Change of b'cart', item b'tea': deleted>": change,
        "<ChangePage: 1 change, caught up>": ChangePage([change], b"cursor", caught_up=True),
    }
    assert [repr(result) for result in shown.values()] == list(shown)
