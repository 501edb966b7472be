"""The codecs of typed views: any JSON, JSON of a given type, or a user's pair of functions.

Untyped JSON stays with the standard library, because msgspec would store NaN as null. Each is imported on first use,
to keep ``import dynafast`` fast.
"""

from collections.abc import Callable
from functools import partial
from types import FunctionType
from typing import Any

from dynafast._ext.client.comparison import has_mixed_keys
from dynafast.client.typed.formats import Format

type Codec[T] = tuple[Callable[[T], bytes | str], Callable[[bytes], T]]


def as_codec(codec: Any, *, strict: bool = False) -> Format[Any]:
    """Return the format that the arguments of `Client.typed` stand for."""
    if strict and (codec is None or isinstance(codec, tuple | list)):
        raise TypeError("strict=True needs a type as the codec: pass the class of the values, or leave strict out")
    if codec is None:
        import json

        dump = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
        return Format(partial(_dump_text, dump, json.loads), partial(_load_text, json.loads))
    if isinstance(codec, tuple | list) and len(codec) == 2 and all(map(callable, codec)):
        return Format(*codec)
    if isinstance(codec, tuple | list | FunctionType | str):
        raise _no_codec(f"{codec!r} is neither")
    from dynafast.client.typed.typed_json import TypedJson

    try:
        return TypedJson(codec, strict=strict)
    except TypeError as error:
        raise _no_codec(str(error)) from error


def _dump_text(dump: Callable[[Any], str], load: Callable[..., Any], value: Any) -> str:
    text = dump(value)
    if has_mixed_keys(value):
        load(text, object_pairs_hook=_check_keys)
    return text


def _check_keys(members: list[tuple[str, Any]]) -> None:
    if len(dict(members)) < len(members):
        raise TypeError("a dict would lose an entry, since two of its keys are the same in JSON. Use keys of one type")


def _load_text(load: Callable[[str], Any], data: bytes) -> Any:
    return load(data.decode())


def _no_codec(cause: str) -> TypeError:
    return TypeError(
        "a codec must be a pair of functions, (encode, decode), or a type with a JSON form such as a dataclass, "
        f"a pydantic model or a msgspec struct: {cause}"
    )
