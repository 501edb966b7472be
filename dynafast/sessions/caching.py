"""Tells whether a shared cache, such as a CDN, may store a response and give its cookie to other visitors."""

import time
from collections.abc import Iterable
from email.utils import mktime_tz, parsedate_tz


def is_cacheable(method: str, headers: Iterable[tuple[str, str]], *, personal: bool) -> bool:
    """Whether a response's headers let a shared cache reuse it, either while it is fresh or after revalidating it.

    A *personal* response has used the session, and has ``Vary: Cookie`` for that reason. It counts only if it is
    expressly meant for shared caches. Otherwise, a site that gives every page an ETag would never renew a session.
    """
    if method not in ("GET", "HEAD"):
        return False
    fields: dict[str, list[str]] = {}
    for name, value in headers:
        fields.setdefault(name.lower(), []).append(value)
    for_cdn = fields.get("cdn-cache-control") or fields.get("surrogate-control")
    if for_cdn and _is_reusable(_directives(for_cdn), fields):
        return True
    directives = _directives(fields.get("cache-control", []))
    if personal and not directives.keys() & {"public", "s-maxage"}:
        return False
    return _is_reusable(directives, fields)


def _directives(values: list[str]) -> dict[str, str]:
    parts = (directive.partition("=") for value in values for directive in value.split(","))
    return {name.strip().lower(): argument.strip(' "') for name, _, argument in parts}


def _is_reusable(directives: dict[str, str], fields: dict[str, list[str]]) -> bool:
    """With an argument, ``private`` and ``no-cache`` apply only to the headers that it names."""
    if "no-store" in directives or directives.get("private") == "":
        return False
    if fields.keys() & {"etag", "last-modified"} or directives.keys() & {"stale-while-revalidate", "stale-if-error"}:
        return True
    if directives.get("no-cache") == "":
        return False
    if (seconds := directives.get("s-maxage", directives.get("max-age"))) is not None:
        return seconds != "0"
    return "public" in directives or any(map(_is_future, fields.get("expires", [])))


def _is_future(date: str) -> bool:
    """An invalid date, such as 0, counts as past."""
    try:
        return (parsed := parsedate_tz(date)) is not None and mktime_tz(parsed) > time.time()
    except ValueError, OverflowError:
        return False
