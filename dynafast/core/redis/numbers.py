"""Numbers as Redis parses and prints them: 64-bit integers, doubles, and the long doubles of INCRBYFLOAT."""

import math
import re
from contextlib import suppress
from fractions import Fraction

from dynafast._ext.data.values import CommandError, integer

INT_MAX = 2**63 - 1
NOT_FLOAT = "value is not a valid float"
FLOAT_SIZE_MAX = 1024  # bytes of a number with a fraction
MANTISSA_BITS = 64  # of an x87 long double
EXPONENT_MAX = 1000  # decimal; a long double reaches 4932, but Python prints no integers of that length

_DECIMAL = re.compile(rb"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE]([+-]?\d+))?")
_HEX = re.compile(rb"[+-]?0[xX](?:[\da-fA-F]+\.?[\da-fA-F]*|\.[\da-fA-F]+)(?:[pP][+-]?\d{1,3})?")
_INFINITE = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)


def count_of(word: bytes) -> int:
    """Parse a count that may be zero. Raises CommandError."""
    return integer(word, "value is out of range, must be positive", least=0)


def span(start: int, stop: int, length: int) -> range:
    """Return the existing indexes from *start* to *stop* inclusive. Negative ones count from the end."""
    first, last = start + length if start < 0 else start, stop + length if stop < 0 else stop
    return range(length)[max(0, first) : max(0, last + 1)]


def double(word: bytes, problem: str = NOT_FLOAT, *, lenient: bool = False) -> float:
    """Parse a double as C's strtod does, but no NaN. Raises CommandError with *problem*.

    *lenient*: as for the bounds of a range, accept leading spaces, the empty string, overflow and underflow.
    """
    if lenient:
        word = word.lstrip() if word else b"0"
    if len(word) <= FLOAT_SIZE_MAX:
        if _DECIMAL.fullmatch(word):
            number = float(word)
            if lenient or (math.isfinite(number) and (number or not word.lower().partition(b"e")[0].strip(b"+-0."))):
                return number
        elif _INFINITE.fullmatch(word):
            return float(word)
        elif _HEX.fullmatch(word) and len(word) < 20:
            with suppress(OverflowError):
                return float.fromhex(word.decode())
            if lenient:
                return -math.inf if word.startswith(b"-") else math.inf
    raise CommandError(problem)


def long_double(word: bytes, problem: str = NOT_FLOAT) -> Fraction | None:
    """Parse a long double; None stands for an infinity. Raises CommandError with *problem*."""
    match = _DECIMAL.fullmatch(word) if len(word) <= FLOAT_SIZE_MAX else None
    if match is None:
        number = double(word, problem)
        return Fraction(number) if math.isfinite(number) else None
    if abs(int(match[1] or 0)) > EXPONENT_MAX:
        raise CommandError(problem)
    return _rounded(Fraction(word.decode()))


def float_sum(number: Fraction | None, more: Fraction | None) -> bytes:
    """Return the sum of two long doubles with up to 17 decimals. Raises CommandError."""
    if number is None or more is None:
        raise CommandError("increment would produce NaN or Infinity")
    scaled = round(_rounded(number + more) * 10**17)
    text = (b"%d.%017d" % divmod(abs(scaled), 10**17)).rstrip(b"0").rstrip(b".")
    return b"-" + text if scaled < 0 else text


def _rounded(number: Fraction) -> Fraction:
    """Return the nearest long double."""
    exponent = number.numerator.bit_length() - number.denominator.bit_length()
    exponent += abs(number) >= Fraction(2) ** exponent
    unit = Fraction(2) ** (exponent - MANTISSA_BITS)
    return round(number / unit) * unit
