"""The process for scripts: whatever a script does, its memory and time are bounded, and the largest legal ones work."""

import re
import sys
from pathlib import Path
from typing import Any

import pytest
import trio

from dynafast.core.redis.steps import Run
from dynafast.net.scripts import Scripts

MIB = 2**20
BOUND_MIB = 256
S = "local s, t = string.rep(string.rep('x', 2^10), 2^10), {} for i = 1, 600 do t[i] = s end "
DOUBLED = "local t = {1} for i = 1, 30 do t = {t, t} end "
MEMORY, RESULT, TIME = "more than 64 MiB", "result of a script may have at most", "more than 1 s"
REFUSED = {
    "while true do pcall(function() while true do end end) end": TIME,
    "local s = 'x' while true do s = s .. s end": MEMORY,
    S + "return table.concat(t)": MEMORY,
    S + "return t": RESULT,
    S + "return {map = t}": RESULT,
    S + "for i = 1, 600 do t[i] = {ok = s} end return t": RESULT,
    S + "return redis.call('del', unpack(t))": "a command must have at most",
    S + "return cjson.encode(t)": "cjson.encode may return at most",
    S + "redis.call('set', 'k', s) for i = 1, 600 do t[i] = 'k' end return #redis.call('mget', unpack(t))": MEMORY,
    S + "redis.call('set', 'k', s) for i = 1, 600 do t[i] = redis.call('getrange', 'k', i, -1) end": MEMORY,
    S + "error(table.concat(t, '', 1, 12))": "xxx",
    "local t = {} for i = 1, 1010000 do t[i] = false end return t": f"{RESULT}|{TIME}",
    DOUBLED + "return t": f"{RESULT}|{TIME}",
    "return #cjson.decode('[' .. string.rep(string.rep('[],', 2^10), 2^12) .. '1]')": MEMORY,
}


def respond(*scripts: Run) -> tuple[list[Any], int]:
    """Return the responses of one process, errors as text, and its peak memory in MiB."""
    found: list[Any] = []
    peaks = [0]

    async def main() -> None:
        def done(response: Any) -> None:
            found.append(response if isinstance(response, list) else [None, str(response)])
            if runner._process is not None and sys.platform == "linux":
                status = Path(f"/proc/{runner._process.pid}/status").read_text()
                peaks.append(int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024)
            if len(found) == len(scripts):
                nursery.cancel_scope.cancel()

        runner = Scripts(lambda: None, lambda: None, lambda _: None)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(runner.serve)
            for script in scripts:
                runner.run(script, 0, done)

    trio.run(main)
    return found, max(peaks)


@pytest.mark.slow
def test_greedy_scripts_are_refused_within_the_bound_and_the_next_one_runs() -> None:
    found, peak = respond(*(Run(source.encode(), [b"k"], []) for source in (*REFUSED, "return 1")))
    assert found.pop() == [None, 1]
    for (source, problem), (changed, reply) in zip(REFUSED.items(), found, strict=True):
        assert changed is None
        assert re.search(problem, reply), source
        assert len(reply) < 100_000
    assert peak < BOUND_MIB


@pytest.mark.slow
def test_the_largest_legal_scripts_work_one_after_the_other() -> None:
    value = bytes(8 * MIB)
    many = Run((S + "return {unpack(t, 1, 31)}").encode(), [], [])
    swap = Run(b"return {redis.call('getset', KEYS[1], ARGV[1]), ARGV[1]}", [b"k"], [b"x" * len(value)], value)
    text = b'["' + b"[," * 2 * MIB + b'"]'
    json = Run(b"return cjson.encode(cjson.decode(ARGV[1]))", [], [text])
    full = Run((S + "for i = 1, 50 do t[i] = s .. i end return 1").encode(), [], [])
    found, peak = respond(many, swap, json, *[full] * 6)
    assert found[0] == [None, [b"x" * MIB] * 31]
    assert found[1] == [[swap.arguments[0], False, 0], [value, swap.arguments[0]]]
    assert found[2:] == [[None, text], *[[None, 1]] * 6]
    assert peak < BOUND_MIB


@pytest.mark.slow
def test_a_script_that_ends_the_process_fails_alone() -> None:
    sources = b"return 1", b"while true do end", b"return 3"
    found, _ = respond(*(Run(source, [], []) for source in sources))
    assert found[::2] == [[None, 1], [None, 3]]
    assert TIME in found[1][1]


def test_batches_keep_their_order_whatever_their_sizes() -> None:
    arguments = [b"%d" % number * size for number in range(40) for size in (1, 10, 30_000)]
    found, _ = respond(*(Run(b"return ARGV[1]", [], [argument]) for argument in arguments))
    assert found == [[None, argument] for argument in arguments]


def test_nothing_is_imported_from_the_current_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("json", "lupa", "dynafast"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(3)")
    monkeypatch.chdir(tmp_path)
    assert respond(Run(b"return 1", [], []))[0] == [[None, 1]]
