"""Session ids. The id of a stand-in contains that of its original, so only the browser has the link between them.

With regions, an id also contains a time. That tells a session that is still on its way from one that has expired.
"""

import re
import string
from base64 import urlsafe_b64decode, urlsafe_b64encode

ID_SIZE = 16  # random bytes
STAND_IN_SECRET_SIZE = 8  # random bytes, which keep a stand-in from someone who knows only the original's id
ID_FORM = re.compile(r"[\w-]{8,128}", re.ASCII)

# Django applications keep session keys in columns of 40 characters. To fit there, the usual ids (ours and Django's) are
# packed as numbers in base 36. Any other id is spelled out.
_DIGITS, _USUAL_LENGTH, _PACKED_SIZE = string.digits + string.ascii_lowercase, 32, 21
_USUAL = re.compile(rf"[{_DIGITS}]{{{_USUAL_LENGTH}}}")
_PACKED = re.compile(r"_[\w-]{11}([\w-]{28})", re.ASCII)
_SPELLED_OUT = re.compile(rf"_[\w-]{{11}}-stands-in-for-({ID_FORM.pattern})", re.ASCII)
# So many milliseconds fit beside the random bytes in an id of the usual form. That is almost six years.
_TIMES: int = len(_DIGITS) ** _USUAL_LENGTH >> 8 * ID_SIZE


def is_id(cookie: str) -> bool:
    """Whether a cookie can name a session. No other one is looked up."""
    return bool(ID_FORM.fullmatch(cookie) or _SPELLED_OUT.fullmatch(cookie))


def dated_id(secret: bytes, time_ms: int) -> str:
    """Return an id of the usual form that contains a time, besides `ID_SIZE` random bytes."""
    return _usual_id(int.from_bytes(secret) * _TIMES + time_ms % _TIMES)


def is_dated_within(id: str, after_ms: int, span_ms: int) -> bool:
    """Whether the time in a `dated_id` lies in a period. For any other id, that is true only by rare chance."""
    return bool(_USUAL.fullmatch(id)) and 0 < (int(id, len(_DIGITS)) - after_ms) % _TIMES <= span_ms


def stand_in_id(original: str, secret: bytes) -> str:
    """Return an id for a session that stands in for *original*."""
    if _USUAL.fullmatch(original):
        return f"_{_text(secret)}{_text(int(original, len(_DIGITS)).to_bytes(_PACKED_SIZE))}"
    return f"_{_text(secret)}-stands-in-for-{original}"


def original_id(id: str) -> str | None:
    """Return what `stand_in_id` was given, or None for the id of an ordinary session."""
    if match := _SPELLED_OUT.fullmatch(id):
        return match[1]
    if match := _PACKED.fullmatch(id):
        number = int.from_bytes(urlsafe_b64decode(match[1]))
        if number < len(_DIGITS) ** _USUAL_LENGTH:
            return _usual_id(number)
    return None


def _usual_id(number: int) -> str:
    base = len(_DIGITS)
    return "".join(_DIGITS[number // base**place % base] for place in reversed(range(_USUAL_LENGTH)))


def _text(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
