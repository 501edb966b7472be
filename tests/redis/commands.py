"""Makes commands from the syntax in the command table, with ordinary and with edge arguments."""

import re
from hashlib import sha1
from random import Random

import dynafast.core.redis.service  # noqa: F401 - fills the table
from dynafast.core.redis.table import Command, Kind, Words, rows

INTEGERS = b"0 1 1 2 2 3 5 -1 -1 -2 -3 100 -100".split()
FLOATS = b"0 1 1 2 3 -1 1.5 0.1 -2.25 1e3 5e-3 inf -inf +inf 3.0 1e20 123456789.123456789".split()
BOUNDS = [*FLOATS, b"-inf", b"+inf", b"(1", b"(2", b"(0", b"(inf", b"(-inf", b"("]
LEX = b"- + - + [a (a [b (b [c (10 [ (".split()
NAMES = b"a a b b c 1 10 -5 ab".split()
EDGES = [
    *b"- x +1 01 1.0 -0 0x10 1e 1e400 1e-400 nan .5 5. 1_0 \xff 4294967296 NX GET COUNT LIMIT WITHSCORES".split(),
    *(b"%d" % number for number in (2**63 - 1, 2**63, -(2**63) + 1, -(2**63), 2**62)),
    *(b"", b" 1", b"1 ", b"a\r\nb"),
]
CALL, PCALL = (b"return redis.%s(ARGV[1], KEYS[1], unpack(ARGV, 2))" % name for name in (b"call", b"pcall"))
SCRIPTS = [
    line.strip().encode()
    for line in r"""
    return {1, 2.9, -2.9, 'a', true, false, {KEYS[1], ARGV[1]}, nil, 5}
    return redis.call('get', KEYS[1]) == false
    return redis.call('del', KEYS[1])
    redis.call('set', KEYS[1], 1.5) return redis.call('incrbyfloat', KEYS[1], 1e3)
    return redis.pcall('incr')
    return redis.call('nonsense', KEYS[1])
    return redis.call('set', KEYS[1], {})
    return {redis.call('ping'), redis.call('echo', 'x'), #redis.call('time'), redis.call('type', KEYS[1]).ok}
    return {redis.status_reply('FINE'), redis.error_reply('MY problem'), redis.error_reply('problem')}
    return {err = 'MY problem'}
    error('problem')
    error({err = 'MY problem'})
    return undefined
    created = 1
    this is not Lua
    return {redis.sha1hex(''), redis.sha1hex(12), redis.sha1hex('\255'), redis.replicate_commands()}
    return cjson.encode({1, 2.5, 'a/"\n\1\255', true, {}, {a = {1}}, cjson.null, 1e15, 1/3, {[1] = 1, [3] = 3}})
    return {cjson.encode({[1.5] = 1}), pcall(cjson.encode, 0/0) or 0, pcall(cjson.encode, {[100] = 1}) or 0}
    local t = cjson.decode('{"a":[1,null,"\\u00e4",2.5e1]}').a return {t[1], t[2] == cjson.null, t[3], t[4], #t}
    return cjson.decode(ARGV[1])
    """.strip().splitlines()
]
WORDS: dict[str, list[bytes]] = {
    "key": [b"k", b"k", b"k", b"k", b"l"],
    "value": [*NAMES, b"", b"1.5", b"hello world", b"9223372036854775807"],
    "float": FLOATS,
    "score": FLOATS,
    "min": BOUNDS,
    "max": BOUNDS,
    "bound": [*INTEGERS, *BOUNDS],
    "lex-min": LEX,
    "lex-max": LEX,
    "count": [*INTEGERS, b"1", b"2", b"10"],
    "numkeys": [b"1", b"1", b"1", b"2", b"0"],
    "cursor": [b"0"],
    "pattern": rb"* a* ? [a-k] [k-a] [^a] *b \k [\a] [a [ 1* [a-]".split(),
    "type": [b"string", b"hash", b"ZSET", b"other"],
    "script": SCRIPTS,
    "sha1": [sha1(script, usedforsecurity=False).hexdigest().encode() for script in SCRIPTS[:4]],
    **dict.fromkeys(("field", "member", "element", "arg", "message", "channel", "name"), NAMES),
    **dict.fromkeys(("integer", "index", "start", "stop", "offset"), INTEGERS),
}
# They describe the server, change the protocol or end the connection: tests/core has them.
OWN = (b"AUTH", b"HELLO", b"QUIT", b"CLIENT ID", b"CLIENT INFO", b"CLIENT LIST", b"CLIENT SETINFO")
ROWS = [row for row in rows() if row.family != "server" and row.name not in OWN and b"SUBSCRIBE" not in row.name]
ROWS += [row for row in rows() if row.name == b"TIME"]
FILLING = {"strings": b"SET", "hashes": b"HSET", "sets": b"SADD", "zsets": b"ZADD", "lists": b"RPUSH"}


def _word(name: str, rng: Random, step: int) -> bytes:
    """Return an argument. Expiry times are far apart, so that no reply depends on the speed of the test."""
    if name.isupper():
        return (name.lower() if rng.random() < 0.2 else name).encode()
    if name.endswith("seconds"):
        unit = 1000 if "milli" in name else 1
        if name.startswith("unix"):
            return b"%d" % rng.choice((1, 4102444800 * unit, 4102444900 * unit + 600, 253402300799 * unit, 0, -1))
        return b"%d" % (unit * rng.choice((0, -1, *(1000 * (step + 1000 * each) for each in (1, 2, 3)))))
    return rng.choice(WORDS[name])


def _expand(tokens: list[str], rng: Random, step: int) -> Words:
    """Return arguments for the tokens of a syntax, up to the closing bracket or the end. Consumes the tokens."""
    words: Words = []
    while tokens and tokens[0] not in ("]", ")", "..."):
        choices = [_item(tokens, rng, step)]
        while tokens[:1] == ["|"]:
            del tokens[0]
            choices.append(_item(tokens, rng, step))
        words += rng.choice(choices)
    return words


def _item(tokens: list[str], rng: Random, step: int) -> Words:
    token = tokens.pop(0)
    if token not in "[(":
        return [_word(token, rng, step)]
    inside = list(tokens)
    words = _expand(tokens, rng, step)
    if tokens.pop(0) == "...":
        del tokens[0]
        for _ in range(rng.choice((0, 0, 1, 3))):
            words += _expand(list(inside), rng, step)
    return words if token == "(" or rng.random() < 0.45 else []


def command_of(row: Command, seed: int, step: int) -> Words:
    """Return a command, mostly a valid one; sometimes as the only call of a script."""
    rng = Random(seed)
    args = _expand(re.findall(r"\.\.\.|[\w-]+|[][()|]", row.syntax), rng, step)
    if row.keys.counted == 1 and rng.random() < 0.8:
        args[0] = b"%d" % sum(word in WORDS["key"] for word in args)
    at, chance = rng.randrange(len(args) + 1), rng.random()
    if chance < 0.16:
        args[at : at + rng.randrange(2)] = [rng.choice(EDGES)]
    elif chance < 0.2:
        del args[at:]
    elif chance < 0.23:
        args += args[-rng.randrange(1, 3) :]
    if row.kind is Kind.KEY and args and row.name != b"SPOP" and rng.random() < 0.1:
        return [
            rng.choice((b"EVAL", b"EVAL", b"EVAL_RO")),
            rng.choice((CALL, PCALL)),
            b"1",
            args[0],
            row.name,
            *args[1:],
        ]
    return [*row.name.split(), *args]
