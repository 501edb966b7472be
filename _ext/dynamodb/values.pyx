"""The loops over attribute values and the digits of numbers.

`dynafast.dynamodb.data.values` describes values and their normal form, and words the errors. Except for `is_normal`,
the functions on values and numbers expect that form.
"""

from base64 import b64decode
from hashlib import blake2b

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.unicode cimport PyUnicode_AsUTF8AndSize

from dynafast._ext.recursion cimport Py_EnterRecursiveCall, Py_LeaveRecursiveCall

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object)

cdef enum:
    DEPTH_MAX = 32
    DIGITS_MAX = 38
    EXPONENT_MIN = -130
    SHORT_NAME_MAX = 16383          # characters of a name that fits Amazon's limit whatever they are
    NUMBER_MAX = 256                # characters of a number, with room to spare

__all__ = ["covers", "is_normal", "is_normal_map", "item_size", "key_bytes", "name_of", "part_of", "text_size",
           "value_size"]


# ---- numbers

cdef struct Digits:
    bint negative
    const char *text                # without the sign
    Py_ssize_t point                # digits before the decimal point
    Py_ssize_t first                # of the significant digits, counted without the point; -1: the number is 0
    Py_ssize_t last


cdef Digits _digits(str number) except *:
    cdef Digits found
    cdef Py_ssize_t length, at, count = 0
    found.text = PyUnicode_AsUTF8AndSize(number, &length)
    found.negative = found.text[0] == c'-'
    found.text += found.negative
    found.point = found.first = found.last = -1
    for at in range(length - found.negative):
        if found.text[at] == c'.' and found.point < 0:
            found.point = count
            continue
        if found.text[at] != c'0':
            found.last = count
            if found.first < 0:
                found.first = count
        count += 1
    if found.point < 0:
        found.point = count
    return found


cdef bint _is_canonical(str number) except -1:
    cdef Py_ssize_t length, at, point = -1
    if not PyUnicode_IS_ASCII(number):
        return False
    cdef const char *text = PyUnicode_AsUTF8AndSize(number, &length)
    cdef bint negative = text[0] == c'-'
    text += negative
    length -= negative
    if not 0 < length <= DIGITS_MAX:
        return False
    for at in range(length):
        if text[at] == c'.' and point < 0:
            point = at
        elif not c'0' <= text[at] <= c'9':
            return False
    if point < 0:
        return text[0] != c'0' or (length == 1 and not negative)
    return 0 < point < length - 1 and text[length - 1] != c'0' and (point == 1 or text[0] != c'0')


cdef bytes _number_key(str number):
    """Return bytes that sort as the number does: a sign, an exponent, and the significant digits."""
    cdef Digits digits = _digits(number)
    cdef char[NUMBER_MAX] key
    cdef Py_ssize_t at, length = 2, exponent = digits.point - 1 - digits.first - EXPONENT_MIN
    cdef char digit
    if digits.first < 0:
        return b"\x02"
    if not 0 <= exponent <= 255 or digits.last - digits.first > NUMBER_MAX - 4:
        raise ValueError("the number is beyond DynamoDB's range")
    key[0] = 1 if digits.negative else 3
    key[1] = <char>(255 - exponent if digits.negative else exponent)
    for at in range(digits.first, digits.last + 1):
        digit = digits.text[at + (at >= digits.point)]
        if not c'0' <= digit <= c'9':
            raise ValueError("the number is not in its canonical form")
        key[length] = c'0' + c'9' - digit if digits.negative else digit
        length += 1
    key[length] = c'~'              # puts -1.5 before -1
    return PyBytes_FromStringAndSize(key, length + digits.negative)


# ---- values

cpdef bint is_normal(value, int depth) except -1:
    """Whether something from a request is surely a valid value in normal form, at a level of nesting.

    It is False for all sets of numbers and of binaries, for binaries, and for very long numbers and names.
    """
    if type(value) is not dict or len(<dict>value) != 1 or not 0 <= depth <= DEPTH_MAX:
        return False
    for kind, content in (<dict>value).items():
        if type(content) is str:
            return kind == "S" or (kind == "N" and _is_canonical(content))
        if type(content) is bool:
            return kind == "BOOL" or (kind == "NULL" and content is True)
        if type(content) is dict:
            return kind == "M" and is_normal_map(content, depth + 1)
        if type(content) is list:
            return _is_normal_list(content, depth + 1) if kind == "L" else kind == "SS" and _is_ascending(content)
    return False


cpdef bint is_normal_map(dict members, int depth) except -1:
    """Do as `is_normal` for an item, or a map whose values are at level *depth*."""
    for name, value in members.items():
        if not (0 < len(name) <= SHORT_NAME_MAX and is_normal(value, depth)):
            return False
    return True


cdef bint _is_normal_list(list elements, int depth) except -1:
    for element in elements:
        if not is_normal(element, depth):
            return False
    return True


cdef bint _is_ascending(list members) except -1:
    previous = None
    for member in members:
        if type(member) is not str or not (previous is None or previous < member):
            return False
        previous = member
    return previous is not None


cpdef Py_ssize_t text_size(str text) except -1:
    """Return the length in UTF-8."""
    return len(text) if text is None or PyUnicode_IS_ASCII(text) else len(text.encode())


cdef Py_ssize_t _scalar_size(Py_UCS4 kind, str content) except -1:
    cdef Digits digits
    cdef Py_ssize_t length = len(content)
    if kind == "S":
        return text_size(content)
    if kind == "B":
        return length // 4 * 3 - content.endswith("=") - content.endswith("==")
    digits = _digits(content)       # an exponent, the significant digits in base 100, and one more if negative
    if digits.first < 0:
        return 1
    return 2 + (digits.last + digits.point % 2) // 2 - (digits.first + digits.point % 2) // 2 + digits.negative


cpdef Py_ssize_t value_size(dict value) except -1:
    """Return the bytes that Amazon counts for a value, in limits and in capacity."""
    cdef str kind
    cdef Py_ssize_t size = 0
    if len(value) != 1:
        raise ValueError("a value has exactly one type")
    for kind, content in value.items():
        if kind == "S" or kind == "N" or kind == "B":
            return _scalar_size(kind[0], content)
        if kind == "SS" or kind == "NS" or kind == "BS":
            for member in content:
                size += _scalar_size(kind[0], member)
            return size
        if kind == "L" or kind == "M":
            return 3 + len(content) + _nested_size(kind, content)
    return 1


cdef Py_ssize_t _nested_size(str kind, content) except -1:
    """Return the bytes of all that a list or a map contains."""
    cdef Py_ssize_t size = 0
    Py_EnterRecursiveCall(" while computing the size of a value")
    try:
        if kind == "M":
            return item_size(content)
        for element in content:
            size += value_size(element)
        return size
    finally:
        Py_LeaveRecursiveCall()


cpdef Py_ssize_t item_size(item: dict | None) except -1:
    """Return the bytes that Amazon counts for an item: its names and values. An absent item has none."""
    cdef Py_ssize_t size = 0
    if item is not None:
        for name, value in item.items():
            size += text_size(name) + value_size(value)
    return size


# ---- keys

cpdef bytes key_bytes(dict value):
    """Return bytes that sort as the string, number or binary does among the values of its type."""
    if "S" in value:
        return (<str?>value["S"]).encode()
    return _number_key(value["N"]) if "N" in value else b64decode(value["B"])


def name_of(dict partition not None, dict sort or None):
    """Return the name of an item, as `keys.compound_name` would. No name in a table is a prefix of another."""
    cdef bytes start = blake2b(key_bytes(partition), digest_size=16).digest()
    return start if sort is None else start + key_bytes(sort).replace(b"\x00", b"\x00\xff") + b"\x00\x01"


def part_of(bytes name not None, unsigned long long parts):
    """Return the number of the part that holds a name, if all names are divided into so many equal parts."""
    cdef unsigned long long start = 0
    cdef unsigned char byte
    for byte in name[:4]:
        start = start << 8 | byte
    return start * parts >> 32


def covers(dict attributes not None, tuple parts not None, dict types not None):
    """Whether an item has all attributes of a key, with their *types*. See `KeySchema.parts` for their sizes."""
    cdef Py_ssize_t room, size
    for names, room in parts:
        for name in <tuple?>names:
            value = attributes.get(name)
            if value is None or types[name] not in value:
                return False
            size = value_size(value)
            if not 0 < size <= room:
                return False
            room -= size
    return True
