"""A plain model of one Redis key. It has the commands that between them reach all compiled code for values.

Commands are lists of words without the key. The model knows only the first word of an error reply.
"""

from typing import Any

from dynafast._ext.codec import loads

WRONG_TYPE = "-WRONGTYPE"
ERROR = "-ERR"
INTEGERS = range(-(2**63), 2**63)
# The tag of the type of collection on which each command works.
TAGS = {
    **dict.fromkeys((b"HSET", b"HDEL", b"HGET", b"HGETALL", b"HLEN"), b"h"),
    **dict.fromkeys((b"SADD", b"SREM", b"SISMEMBER", b"SMEMBERS", b"SCARD"), b"s"),
    **dict.fromkeys((b"LPUSH", b"RPUSH", b"LPOP", b"LINDEX", b"LRANGE", b"LREM", b"LTRIM"), b"l"),
    **dict.fromkeys((b"ZADD", b"ZREM", b"ZSCORE", b"ZRANK", b"ZRANGE"), b"z"),
}


class ModelKey:
    """One key. Its user sets *now_ms* to the time of the node."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.tag = b""  # of a collection; empty: the key has a string, or nothing
        self._value: Any = None
        self._expiry_ms = 0

    def run(self, words: list[bytes]) -> object:
        """Carry out a command, and return its reply."""
        name, *args = words
        if name in TAGS:
            return self._run_on_collection(name, args)
        if name == b"DECRBY" and -int(args[0]) not in INTEGERS:
            return ERROR
        if name in (b"GET", b"STRLEN", b"GETEX", b"INCRBY", b"DECRBY") or b"GET" in args:
            return WRONG_TYPE if self.tag else self._run_on_string(name, args)
        if name in (b"SET", b"SETEX"):
            return self._run_on_string(name, args)
        return self._run_on_key(name, args)

    def _store(self, value: Any, tag: bytes = b"") -> None:
        self._value = value
        self.tag = tag
        if value is None:
            self._expiry_ms = 0

    def _expire(self, expiry_ms: int) -> None:
        self._expiry_ms = expiry_ms
        if expiry_ms <= self.now_ms:
            self._store(None)

    def _apply_options(self, options: list[bytes]) -> None:
        """Set the expiry as the last two of the options of SET or GETEX say."""
        match options[-2:]:
            case [b"EX" | b"PX" | b"EXAT" | b"PXAT" as unit, number]:
                base_ms = 0 if unit.endswith(b"AT") else self.now_ms
                self._expire(base_ms + int(number) * (1000 if unit.startswith(b"E") else 1))
            case _ if b"KEEPTTL" not in options:
                self._expiry_ms = 0

    def _run_on_string(self, name: bytes, args: list[bytes]) -> object:
        old = self._value
        if name == b"SETEX":
            return self._run_on_string(b"SET", [args[1], b"EX", args[0]])
        if name == b"SET":
            value, *options = args
            is_refused = (b"XX" if old is None else b"NX") in options
            if not is_refused:
                self._store(value)
                self._apply_options(options)
            if b"GET" in options:
                return old
            return None if is_refused else "OK"
        if name in (b"INCRBY", b"DECRBY"):
            return self._add(int(args[0]) if name == b"INCRBY" else -int(args[0]))
        if args and old is not None:
            self._apply_options(args)
        return len(old or b"") if name == b"STRLEN" else old

    def _add(self, more: int) -> object:
        old = b"0" if self._value is None else self._value
        is_number = old.removeprefix(b"-").isdigit() and b"%d" % int(old) == old and int(old) in INTEGERS
        if not is_number or int(old) + more not in INTEGERS:
            return ERROR
        self._store(b"%d" % (int(old) + more))
        return int(old) + more

    def _run_on_key(self, name: bytes, args: list[bytes]) -> object:
        exists = self._value is not None
        if name == b"LOAD":
            return self._load(args[1][:1], loads(args[1][1:]))
        if name == b"DEL":
            self._store(None)
        if name in (b"DEL", b"EXISTS"):
            return int(exists)
        if name in (b"PEXPIRETIME", b"TTL"):
            if not self._expiry_ms:
                return -1 if exists else -2
            return (self._expiry_ms - self.now_ms + 500) // 1000 if name == b"TTL" else self._expiry_ms
        number, *conditions = args
        expiry_ms = int(number) if name == b"PEXPIREAT" else self.now_ms + 1000 * int(number)
        if not (exists and all(self._allows(condition, expiry_ms) for condition in conditions)):
            return 0
        self._expire(expiry_ms)
        return 1

    def _allows(self, condition: bytes, expiry_ms: int) -> bool:
        if not self._expiry_ms:
            return condition in (b"NX", b"LT")
        return {b"NX": False, b"XX": True, b"GT": expiry_ms > self._expiry_ms, b"LT": expiry_ms < self._expiry_ms}[
            condition
        ]

    def _load(self, tag: bytes, items: list[bytes]) -> str:
        self._store(None)
        self._run_on_collection({b"h": b"HSET", b"s": b"SADD", b"l": b"RPUSH"}[tag], items)
        return "OK"

    def _run_on_collection(self, name: bytes, args: list[bytes]) -> object:
        tag = TAGS[name]
        if self._value is not None and self.tag != tag:
            return WRONG_TYPE
        members: Any = self._value or ([] if tag == b"l" else {})
        reply = _run_on_list(members, name, args) if tag == b"l" else _run_on_map(members, name, args)
        if members:
            self._store(members, tag)
        else:
            self._store(None)
        return reply


def _run_on_list(items: list[bytes], name: bytes, args: list[bytes]) -> object:
    if name in (b"LPUSH", b"RPUSH"):
        items[:] = [*items, *args] if name == b"RPUSH" else [*reversed(args), *items]
        return len(items)
    if name == b"LPOP":
        return items.pop(0) if items else None
    if name == b"LINDEX":
        return items[int(args[0])] if -len(items) <= int(args[0]) < len(items) else None
    if name == b"LREM":
        count = items.count(args[1])
        items[:] = [item for item in items if item != args[1]]
        return count
    span = items[int(args[0]) : int(args[1]) + 1 or None]
    if name == b"LRANGE":
        return span
    items[:] = span
    return "OK"


def _run_on_map(members: dict[bytes, Any], name: bytes, args: list[bytes]) -> object:
    """Run a command on a hash, a set or a sorted set. Each keeps its members in the order of their arrival."""
    before = len(members)
    if name in (b"HDEL", b"SREM", b"ZREM"):
        for member in args:
            members.pop(member, None)
    elif name == b"HSET":
        members.update(zip(args[::2], args[1::2], strict=True))
    elif name == b"ZADD":
        members.update(zip(args[1::2], args[::2], strict=True))
    elif name == b"SADD":
        members.update(dict.fromkeys(args))
    else:
        return _read_map(members, name, args)
    return abs(len(members) - before)


def _read_map(members: dict[bytes, Any], name: bytes, args: list[bytes]) -> object:
    if name in (b"HGET", b"ZSCORE"):
        return members.get(args[0])
    if name in (b"HLEN", b"SCARD"):
        return len(members)
    if name == b"SISMEMBER":
        return int(args[0] in members)
    if name == b"SMEMBERS":
        return list(members)
    if name == b"HGETALL":
        return [word for pair in members.items() for word in pair]
    ranked = sorted(members, key=lambda member: (int(members[member]), member))
    if name == b"ZRANK":
        return ranked.index(args[0]) if args[0] in members else None
    return ranked[int(args[0]) : int(args[1]) + 1 or None]
