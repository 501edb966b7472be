"""Addresses: what is taken for one, and the one sentence that anything else gets."""

import pytest

from dynafast.errors import ConfigError
from dynafast.protocol.address import Address, is_loopback, parse_address


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:7411", Address("127.0.0.1", 7411)),
        (" node-1.example.org:65535 ", Address("node-1.example.org", 65535)),
        ("[::1]:1", Address("::1", 1)),
        ("[fe80::1%eth0]:7411", Address("fe80::1%eth0", 7411)),
    ],
)
def test_parse_address_good_text_gives_address_that_prints_alike(text: str, address: Address) -> None:
    assert parse_address(text) == address
    assert str(address) == text.strip()


@pytest.mark.parametrize(
    "text",
    [
        "",
        "localhost",
        ":7411",
        "localhost:",
        "localhost:http",
        "localhost:-1",
        "::1:7411",  # could be the address ::1:7411
        "[::1]",
        "[localhost]:7411",
        "[::1:7411",
        "[:::]:7411",
        "[1.2.3.4]:7411",
        "a b:7411",
        "http://a:7411",
        "a:7411/",
        "a:٣",  # a digit to Python, not to us
    ],
)
def test_parse_address_bad_form_is_refused_with_the_form(text: str) -> None:
    with pytest.raises(ConfigError, match=r"^join must be HOST:PORT, or \[ADDRESS\]:PORT for IPv6, got "):
        parse_address(text, setting="join")


@pytest.mark.parametrize(("text", "port_min"), [("a:0", 1), ("a:65536", 1), ("a:99999", 0)])
def test_parse_address_port_out_of_range_is_refused_with_the_range(text: str, port_min: int) -> None:
    with pytest.raises(ConfigError, match=rf"port in {port_min}\.\.65535"):
        parse_address(text, port_min=port_min)


@pytest.mark.parametrize(
    ("written", "host", "loopback"),
    [
        ("0:0:0:0:0:0:0:1", "::1", True),
        ("::0", "::", False),
        ("FD00:0::0A%eth0", "fd00::a%eth0", False),
        ("::ffff:7f00:1", "::ffff:127.0.0.1", True),
    ],
)
def test_all_spellings_of_an_ipv6_address_are_equal(written: str, host: str, loopback: bool) -> None:
    assert parse_address(f"[{written}]:1") == Address(host, 1)
    assert is_loopback(host) == loopback
