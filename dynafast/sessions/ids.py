"""Session ids. The id of a stand-in contains that of its original, so only the browser has the link between them."""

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


def is_id(cookie: str) -> bool:
    """Whether a cookie can name a session. No other one is looked up."""
    return bool(ID_FORM.fullmatch(cookie) or _SPELLED_OUT.fullmatch(cookie))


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
        number, base = int.from_bytes(urlsafe_b64decode(match[1])), len(_DIGITS)
        if number < base**_USUAL_LENGTH:
            return "".join(_DIGITS[number // base**place % base] for place in reversed(range(_USUAL_LENGTH)))
    return None


def _text(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")
