"""Addresses of nodes, as settings, member entries and clients write them."""

import re
from ipaddress import IPv6Address, ip_address
from typing import NamedTuple

from dynafast.errors import ConfigError

RELAY_VARIABLE = "DYNAFAST_TEST_RELAY"  # test clusters set it to "PORT PLACE": see `dynafast.testing.relay`

_HOST = re.compile(r"[^\s\[\]:/@]{1,255}")
_HOST_V6 = re.compile(r"\[([0-9A-Fa-f:.]+)(%[A-Za-z0-9._-]+)?\]")


class Address(NamedTuple):
    """A host (name, IPv4 or IPv6 address, without brackets) and a TCP port. Its text is HOST:PORT or [IPV6]:PORT."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


DEFAULT_ADDRESS = Address("127.0.0.1", 7411)


def host_of(address: str) -> str:
    """Return the host of ``HOST:PORT`` or ``[IPV6]:PORT``, without brackets. The address is not validated."""
    return address.rpartition(":")[0].strip("[]")


def is_loopback(host: str) -> bool:
    """Whether only this machine reaches a host. A name other than ``localhost`` may be that of any machine."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return host == "localhost"
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


def parse_address(text: str, *, setting: str = "address", port_min: int = 1) -> Address:
    """Return the address in *text*, which has the form ``HOST:PORT`` or ``[IPV6]:PORT``.

    Args:
        text: the address; white space around it is ignored.
        setting: the name of the setting, for the error message.
        port_min: the smallest port allowed: 0 where the system may choose the port, else 1.

    Raises:
        ConfigError: *text* has another form, or its port is not in ``port_min..65535``.
    """
    host, colon, port = text.strip().rpartition(":")
    name = host if _HOST.fullmatch(host) else _ipv6(host)
    if not colon or name is None or re.fullmatch(r"[0-9]{1,5}", port) is None:
        shown = "a URL, perhaps with a password" if re.search("[@=]", text) else repr(text)
        raise ConfigError(f"{setting} must be HOST:PORT, or [ADDRESS]:PORT for IPv6, got {shown}")
    if not port_min <= int(port) <= 65_535:
        raise ConfigError(f"{setting} must have a port in {port_min}..65535, got {text!r}")
    return Address(name, int(port))


def split_addresses(text: str) -> list[str]:
    """Split a list of addresses at commas and white space.

    Text without any address stays whole, so that `parse_address` refuses it. So does a URL that may have a password,
    of which no error must show a part.
    """
    parts = text.replace(",", " ").split()
    is_url = re.search("[/@=]", text.replace("tls://", ""))
    return parts if parts and not is_url else [text]


def _ipv6(bracketed: str) -> str | None:
    """Return an IPv6 address in its canonical spelling, so that equal addresses compare equal; None: it is none."""
    found = _HOST_V6.fullmatch(bracketed)
    if found is None:
        return None
    try:
        address = IPv6Address(found[1])
    except ValueError:
        return None
    return (str(address) if address.ipv4_mapped is None else f"::ffff:{address.ipv4_mapped}") + (found[2] or "")
