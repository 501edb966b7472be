"""Every native operation against every kind of caller. The cases come from the table, `dynafast.protocol.Op`."""

import re
from pathlib import Path
from typing import Any

import pytest

from dynafast._ext.codec import dumps
from dynafast.core.components import COMPONENTS
from dynafast.protocol import ATOMIC_PREFIX, Op, Role, Scope
from dynafast.protocol.access import Level
from tests.core.access import Caller, connect
from tests.core.harness import Cluster, Pipe

ROOT = Path(__file__).parents[2]
PREFIX, INSIDE, OUTSIDE = b"shop:", b"shop:1", b"ledger:1"
REFUSALS = ("unauthenticated", "unknown-op", "forbidden")
COMPILED = {Op.GET, Op.PUT, Op.CHANGE, Op.FETCH, Op.STORE, Op.REPLACE, Op.PREPARE, Op.ACCEPT, Op.GET_FOR_UPDATE}
COMPILED |= {Op.RANGE, Op.SLOPPY_RANGE, Op.SLICE, Op.PROPOSE}
# For each operation with `Scope.HANDLER`: fields that ask for OUTSIDE.
ASKS_FOR_OUTSIDE = {
    Op.SCAN: [{"prefix": OUTSIDE}],
    Op.RANGE: [OUTSIDE, None],
    Op.SLOPPY_RANGE: [OUTSIDE, None],
    Op.FEED: [OUTSIDE, None, 0],
    Op.KEPT_FEED: [bytes(8), OUTSIDE, None],
    Op.TOP: [OUTSIDE],
    Op.USAGE: [OUTSIDE, 0, None],
    Op.STATES: [[OUTSIDE]],
    Op.PAGE: [OUTSIDE, None, None, True, None],
    Op.LOCAL_PAGE: [OUTSIDE, None, None, True, None],
    Op.WIDE_PAGE: [OUTSIDE, None, None, True, None, [[], []]],
    Op.WIDE_LOCAL_PAGE: [OUTSIDE, None, None, True, None, [[], []]],
    Op.APPLY: [[None, 2, 2, 0], [[OUTSIDE, [], 0, 0, 0]]],
    Op.APPLY_PAGE: [[None, 2, 2, 0], dumps([1, [OUTSIDE, 0, 0, 0]])],
    Op.FENCE: [[None, 2, 2, 0], [[ATOMIC_PREFIX + OUTSIDE, [], 0, 1, 4]]],
}


CALLERS = [
    *(Caller(Role.CLIENT, level, prefix) for level in Level for prefix in (None, PREFIX)),
    *(Caller(role, level) for role in (Role.PEER, Role.JOINER) for level in (Level.NONE, Level.ADMIN)),
]


def request(op: Op, key: bytes | None) -> list[Any]:
    """Return fields of the right number, with a key if there is one. Handlers reject the rest, so nothing changes."""
    return [key if name == "key" else -1 for name in op.fields]


def refusal(pipe: Pipe, op: int, fields: list[Any]) -> str | None:
    """Return the code with which the node denies a request; None if that reaches its handler."""
    response = pipe.ask(op, *fields)
    return response[2] if response[0] == Op.ERROR and response[2] in REFUSALS else None


def expected(caller: Caller, op: Op, key: bytes | None) -> str | None:
    if caller.level is Level.NONE:
        return "unauthenticated"
    if caller.role not in op.roles:
        return "unknown-op"
    inside = {
        Scope.ALL_KEYS: False,
        Scope.NO_KEYS: True,
        Scope.KEY: key == INSIDE,
        Scope.KEY_OR_NULL: key != OUTSIDE,
        Scope.HANDLER: True,
    }[op.scope]
    return None if caller.level >= op.right and (inside or caller.prefix is None) else "forbidden"


@pytest.mark.parametrize("caller", CALLERS, ids=str)
def test_every_operation_is_allowed_or_denied_as_its_row_says(caller: Caller) -> None:
    pipe = connect(caller)
    ops = [op for op in Op if not (op is Op.PART and caller.role is Role.PEER)]  # for peers, that is framing
    cases = [(op, key) for op in ops for key in (INSIDE, OUTSIDE, None)]
    found = {(op, key): refusal(pipe, op, request(op, key)) for op, key in cases}
    assert found == {(op, key): expected(caller, op, key) for op, key in cases}


@pytest.mark.parametrize("caller", [caller for caller in CALLERS if caller.level], ids=str)
def test_a_number_without_a_row_is_refused(caller: Caller) -> None:
    pipe = connect(caller)
    numbers = {*range(300), 2**32 + Op.GET, 2**64 - 1} - set(Op)
    assert {refusal(pipe, number, [INSIDE, None]) for number in numbers} == {"unknown-op"}


def test_a_row_grants_nothing_by_default() -> None:
    assert (Op.OK.roles, Op.OK.right, Op.OK.scope) == (Role.NOBODY, Level.ADMIN, Scope.ALL_KEYS)


def test_only_these_operations_need_no_admin() -> None:
    """A second look at the table, since the matrix believes it: opening an operation to tokens shows up here."""
    reading = {
        "PING",
        "GET",
        "RING",
        "STATUS",
        "SCAN",
        "RANGE",
        "SLOPPY_RANGE",
        "FEED",
        "KEPT_FEED",
        "STATES",
        "PAGE",
        "LOCAL_PAGE",
        "WIDE_PAGE",
        "WIDE_LOCAL_PAGE",
        "TOP",
        "USAGE",
        "LIMITS",
        "REACH",
    }
    assert {op.name for op in Op if op.right < Level.WRITE} == reading
    assert {op.name for op in Op if op.right is Level.WRITE} == {
        "APPLY",
        "APPLY_PAGE",
        "FENCE",
        "PUT",
        "CHANGE",
        "GET_FOR_UPDATE",
        "HORIZON",
    }


def test_no_row_with_a_key_claims_to_reach_none() -> None:
    assert [op for op in Op if "key" in op.fields and op.scope is Scope.NO_KEYS] == []


# LIMITS names no keys. It leaves out the limits of other prefixes, which test_prefix_limits.py checks.
@pytest.mark.parametrize(
    "op", [op for op in Op if op.scope is Scope.HANDLER and op is not Op.LIMITS], ids=lambda op: op.name
)
def test_a_handler_that_limits_a_request_itself_refuses_other_prefixes(op: Op) -> None:
    assert refusal(connect(Caller(Role.CLIENT, op.right, PREFIX)), op, ASKS_FOR_OUTSIDE[op]) == "forbidden"


@pytest.mark.parametrize("action", ["get", "set", "delete", "add", "expire", "run", "gets", "GET", b"get"])
def test_a_reader_may_send_change_only_to_get_its_own_keys(action: object) -> None:
    pipe = connect(Caller(Role.CLIENT, Level.READ, PREFIX))
    assert refusal(pipe, Op.CHANGE, [INSIDE, action, None, None, {}]) == (None if action == "get" else "forbidden")
    assert refusal(pipe, Op.CHANGE, [OUTSIDE, action, None, None, {}]) == "forbidden"


@pytest.mark.parametrize("role", [Role.CLIENT, Role.PEER, Role.JOINER])
def test_every_request_must_have_the_fields_of_its_row(role: Role) -> None:
    pipe = connect(Caller(role, Level.ADMIN))
    for op in (op for op in Op if role in op.roles):
        for count in {max(0, len(op.fields) - 1), len(op.fields) + 1} - {len(op.fields)}:
            assert pipe.ask(op, *[INSIDE] * count)[2:4] == ["bad-request", f"{op.name} must be {op.form}"]


def test_every_request_has_a_handler_and_nothing_else_has() -> None:
    runner = Cluster(1, replicas=1, r=1, w=1).members[0].node.runner
    assert {op for task in COMPONENTS for op in runner.component(task).ops()} == {
        op for op in Op if op.roles
    } - COMPILED


@pytest.mark.parametrize("header", ["_ext/wire/connection.pxd", "_ext/client/messages.pxd"])
def test_compiled_code_has_the_numbers_of_the_table(header: str) -> None:
    enums = [dict(re.findall(r"(?m)^    ([A-Z]+) = (\d+)", text)) for text in (ROOT / header).read_text().split("\n\n")]
    (numbers,) = [enum for enum in enums if "PUT" in enum]
    assert {name: int(number) for name, number in numbers.items()} == {name: Op[name] for name in numbers}
