"""Small changes to valid messages, which get further into a parser than random bytes do."""

from random import Random

NUMBERS = [0, 1, 2, 3, 8, 255, 256, 2**16, 2**31, 2**32, 2**63 - 1, 2**63, 2**64 - 256, 2**64 - 1]
TEXTS = ["", "a", "\0", "é" * 300, "(" * 300, "-0", "1e999", "9" * 40, "NaN", "#a", ":a", "a[99999999999]"]
FRAGMENTS = [b"\0", b"\xff", b"\xff" * 8, bytes(8), b"\r\n", b" ", b"-1", b"9" * 20, b"\x9f", b"\x81" * 70, b"[" * 2000]


def mutated_bytes(data: bytes, rng: Random) -> bytes:
    at, fragment = rng.randrange(len(data) + 1), rng.choice([rng.randbytes(1), rng.choice(FRAGMENTS)])
    head, tail = data[:at], data[at:]
    overwritten = head + fragment + tail[len(fragment) :]
    return rng.choice([overwritten, overwritten, head, head + fragment + tail, head + tail[1:], data + tail])


def mutated(item, rng: Random, change_bytes=mutated_bytes):
    """Return a tree of lists and maps with one place changed. That place mostly keeps its type."""
    if rng.random() < 0.08 or item in (None, [], {}):
        return rng.choice([None, True, -1, [], {}, [item], rng.choice(NUMBERS), rng.choice(TEXTS)])
    match item:
        case bool():
            return not item
        case int():
            return rng.choice([rng.choice(NUMBERS), (item + rng.choice([-256, -1, 1, 256])) % 2**64])
        case bytes():
            return change_bytes(item, rng)
        case str():
            return rng.choice([rng.choice(TEXTS), mutated_bytes(item.encode(), rng).decode(errors="replace")])
        case dict():
            name = rng.choice(list(item))
            rest = {other: value for other, value in item.items() if other != name}
            return rest if rng.random() < 0.15 else rest | {name: mutated(item[name], rng, change_bytes)}
    at = rng.randrange(len(item))
    middle = rng.choice([[], [item[at]] * 2]) if rng.random() < 0.15 else [mutated(item[at], rng, change_bytes)]
    return [*item[:at], *middle, *item[at + 1 :]]
