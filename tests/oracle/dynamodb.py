"""Plain models of the inner loops of the DynamoDB gateway."""

import re
from decimal import Decimal
from itertools import islice

EXPONENT_MIN = -130
_COMPLEMENT = bytes.maketrans(b"0123456789", b"9876543210")
SCALARS, SETS = ("S", "N", "B"), ("SS", "NS", "BS")


def number_key(number: Decimal) -> bytes:
    if not number:
        return b"\x02"
    digits = f"{number:e}".partition("e")[0].replace(".", "").strip("-0").encode()
    exponent = number.adjusted() - EXPONENT_MIN
    if number > 0:
        return b"\x03%c%s" % (exponent, digits)
    return b"\x01%c%s~" % (255 - exponent, digits.translate(_COMPLEMENT))  # "~" puts -1.5 before -1


def number_size(number: str) -> int:
    """The bytes that Amazon counts: an exponent, the significant digits in base 100, and one more if negative."""
    whole, _, fraction = number.removeprefix("-").partition(".")
    digits = "0" * (len(whole) % 2) + whole + fraction
    first = len(digits) - len(digits.lstrip("0"))
    if first == len(digits):
        return 1
    last = len(digits.rstrip("0")) - 1
    return 2 + last // 2 - first // 2 + number.startswith("-")


def text_size(text: str) -> int:
    """The length in UTF-8."""
    return len(text) if text.isascii() else len(text.encode())


def _binary_size(encoded: str) -> int:
    return len(encoded) // 4 * 3 - encoded[-2:].count("=")


_SIZES = {"S": text_size, "N": number_size, "B": _binary_size}


def value_size(value) -> int:
    """The bytes that Amazon counts for a value, in limits and in capacity."""
    ((kind, content),) = value.items()
    if kind in SCALARS:
        return _SIZES[kind](content)
    if kind in SETS:
        return sum(map(_SIZES[kind[0]], content))
    if kind == "L":
        return 3 + len(content) + sum(map(value_size, content))
    if kind == "M":
        return 3 + len(content) + item_size(content)
    return 1


def item_size(item) -> int:
    """The bytes that Amazon counts for an item: its names and values. An absent item has none."""
    return sum(map(text_size, item)) + sum(map(value_size, item.values())) if item else 0


def count_values(text: bytes) -> int:
    pieces = re.split(rb'("(?:[^"\\]|\\.)*(?:"|\\?\Z))', text, flags=re.DOTALL)
    marks = re.sub(rb"[^{}\[\],]", b"", b"".join(pieces[::2]))
    members = marks.count(b",") - marks.count(b"},")
    return marks.count(b"{") + marks.count(b"[") + 2 * members + pieces[1::2].count(b'"N"')


def split_receipts(listed, since, count):
    groups = [receipt for receipt in listed if receipt[0].startswith("*")]
    whole = [receipt for receipt in listed if not receipt[0].startswith("*") and receipt[1] > since]
    return groups + whole[:-count], whole[-count:]


JSON_TYPES = {"structure": dict, "map": dict, "list": list, "boolean": bool, "integer": int, "long": int}


def faults(shapes, name, value, path=()):
    """Yield the path of each broken constraint. Raises TypeError for a value of the wrong JSON type."""
    shape = shapes[name]
    if name == "AttributeValue":
        return
    if type(value) is not JSON_TYPES.get(shape["type"], str):
        raise TypeError
    amount = value if isinstance(value, int) else len(value)
    broken = [
        "pattern" in shape and not re.fullmatch(shape["pattern"], value),
        amount < shape.get("min", amount),
        amount > shape.get("max", amount),
        value not in shape.get("enum", [value]),
    ]
    if any(broken):
        yield from [path] * sum(broken)
    elif shape["type"] == "structure":
        for member, inner in value.items():
            if inner is not None and member in shape["members"]:
                yield from faults(shapes, shape["members"][member]["shape"], inner, (*path, member))
        yield from ((*path, member) for member in shape.get("required", ()) if value.get(member) is None)
    elif shape["type"] in ("list", "map"):
        inner = (shape.get("member") or shape["value"])["shape"]
        steps = value.items() if shape["type"] == "map" else enumerate(value, 1)
        found = (one for step, entry in steps for one in faults(shapes, inner, entry, (*path, str(step), "member")))
        yield from islice(found, 10)
