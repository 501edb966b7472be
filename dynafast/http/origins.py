"""Recognises requests that a browser sends on behalf of another site: cross-site requests and DNS rebinding."""

import ipaddress
from collections.abc import Mapping
from functools import lru_cache

_SAFE = {"GET", "HEAD", "OPTIONS"}


def is_foreign(method: str, headers: Mapping[str, str], *, encrypted: bool) -> bool:
    """Whether a page of another site may have sent this request, and it could change something.

    A foreign site can let its own name point to this server. For the browser, this server is then a part of that site.
    So a browser must name the server by its address, unless the connection is *encrypted*: then the certificate tells.
    """
    site, origin = headers.get("sec-fetch-site"), headers.get("origin")  # programs such as curl send neither
    if method in _SAFE or (site is None and origin is None):
        return False
    host = headers.get("host", "")
    if not encrypted and _address_in(host) is None:
        return True
    if site is not None:
        return site not in ("same-origin", "none")
    return origin is not None and origin.partition("://")[2].lower() != host.lower()


@lru_cache(maxsize=16)
def is_local(host: str) -> bool:
    """Whether the header Host names this machine as only its own users can."""
    address = _address_in(host)
    return address is not None and address.is_loopback


def _address_in(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Return the IP address that the header Host has, or stands for; None if it has another name."""
    name = host.rpartition(":")[0] if host.rpartition(":")[2].isdigit() else host
    try:
        return ipaddress.ip_address("127.0.0.1" if name.lower() in ("localhost", "localhost.") else name.strip("[]"))
    except ValueError:
        return None
