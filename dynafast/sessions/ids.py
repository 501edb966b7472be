"""Session ids. The id of a stand-in contains that of its original, so only the browser has the link between them.

An id also contains a time. With regions, that tells a session that is still on its way from one that has expired.
And it contains the number of its *login*, so that a logout can end all of that even while an outage hides the session.
"""

import re
import string
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import blake2b
from random import Random

ID_SIZE = 16  # random bytes
# So many random bytes keep a stand-in, or the next id of a login, from someone who knows the earlier id.
SECRET_SIZE = 8
ID_FORM = re.compile(r"[\w-]{8,128}", re.ASCII)

# Django applications keep session keys in columns of 40 characters. To fit there, the usual ids (ours and Django's) are
# packed as numbers in base 36. Any other id is spelled out.
_DIGITS, _USUAL_LENGTH, _PACKED_SIZE = string.digits + string.ascii_lowercase, 32, 21
_USUAL = re.compile(rf"[{_DIGITS}]{{{_USUAL_LENGTH}}}")
_PACKED = re.compile(r"_[\w-]{11}([\w-]{28})", re.ASCII)
_SPELLED_OUT = re.compile(rf"_[\w-]{{11}}-stands-in-for-({ID_FORM.pattern})", re.ASCII)
# So many milliseconds fit beside the random bytes in an id of the usual form. That is almost six years.
_TIMES: int = len(_DIGITS) ** _USUAL_LENGTH >> 8 * ID_SIZE
# As a number, an id of the usual form has a head, which selects its login, and a tail with a secret and the time.
_LOGINS = 1 << 8 * (ID_SIZE - SECRET_SIZE)
_TAILS = _TIMES << 8 * SECRET_SIZE


def is_id(cookie: str) -> bool:
    """Whether a cookie can name a session. No other one is looked up."""
    return bool(ID_FORM.fullmatch(cookie) or _SPELLED_OUT.fullmatch(cookie))


def dated_id(random: Random, time_ms: int) -> str:
    """Return an id of the usual form that contains a time, besides `ID_SIZE` random bytes."""
    return _usual_id(random.getrandbits(8 * ID_SIZE) * _TIMES + time_ms % _TIMES)


def is_dated_in(id: str, after_ms: int, span_ms: int) -> bool:
    """Whether the time in a `dated_id` lies in a period. For any other id, that is true only by rare chance."""
    return bool(_USUAL.fullmatch(id)) and 0 < (int(id, len(_DIGITS)) - after_ms) % _TIMES <= span_ms


def login_of(id: str) -> int:
    """Return the number of an id's login. The tail counts too, so that ids which merely begin alike share no login."""
    if not _USUAL.fullmatch(id):
        return _hash(id)
    head, tail = divmod(int(id, len(_DIGITS)), _TAILS)
    return (head + _hash(str(tail))) % _LOGINS


def next_id(id: str, random: Random, time_ms: int) -> str:
    """Return a dated id of the same login as *id*, with `SECRET_SIZE` random bytes of its own."""
    tail = random.getrandbits(8 * SECRET_SIZE) * _TIMES + time_ms % _TIMES
    head = (login_of(id) - _hash(str(tail))) % _LOGINS
    return _usual_id(head * _TAILS + tail)


def stand_in_id(original: str, random: Random) -> str:
    """Return an id for a session that stands in for *original*."""
    secret = random.randbytes(SECRET_SIZE)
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


def _hash(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=ID_SIZE - SECRET_SIZE).digest())


def _text(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
