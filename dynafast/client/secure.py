"""Where and how a client connects: in plain, or with TLS and a token.

May not: import ssl for a client that does not need it.
"""

import os
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from dynafast.errors import ConfigError
from dynafast.protocol.address import DEFAULT_ADDRESS, parse_address, split_addresses
from dynafast.security.filter import Filter
from dynafast.security.tokens import renewable_token

SCHEME = "tls://"
Token = str | Callable[[], str] | None


def from_environment(ca: str | Path | None, token: Token) -> tuple[list[str], str | Path | None, Token]:
    """Return the addresses, CA and token of a client that was given no address, as the commands would find them."""
    addresses = split_addresses(os.environ.get("DYNAFAST_AT") or str(DEFAULT_ADDRESS))
    for address in addresses:
        parse_address(address.removeprefix(SCHEME), setting="DYNAFAST_AT")
    if ca is None:
        ca = os.environ.get("DYNAFAST_CA") or None
    if token is None:
        token = renewable_token(os.environ.get("DYNAFAST_TOKEN") or None)
    return addresses, ca, token


def read_addresses(
    addresses: str | Sequence[str], ca: str | Path | None, token: Token
) -> tuple[list[str], Callable[[], Filter] | None]:
    """Return the addresses without their scheme, and what begins the TLS of a connection; None: it stays plain.

    Args:
        addresses: one or several of ``HOST:PORT``, or of ``tls://HOST:PORT``. A string may list several, with commas.
        ca: the file ``authority.crt`` of the cluster.
        token: the token of the client, or a function that returns it, if it has one.

    Raises:
        ConfigError: some addresses have the scheme and some do not, or the arguments do not go together.
        TypeError: an address is no string.
    """
    given = list(addresses) if isinstance(addresses, Iterable) and not isinstance(addresses, str) else [addresses]
    if not all(isinstance(address, str) for address in given):
        raise TypeError(f"addresses must be a string or several strings, got {addresses!r:.100}")
    given = [address for text in given for address in split_addresses(text)]
    encrypted = {address.strip().startswith(SCHEME) for address in given}
    if encrypted == {True, False}:
        raise ConfigError(f"addresses must all begin with {SCHEME}, or none of them")
    if True not in encrypted:
        if ca is not None or token is not None:
            raise ConfigError(f"ca and token need encryption: write the addresses as {SCHEME}HOST:PORT")
        return given, None
    if ca is None:
        raise ConfigError(f"ca must be given for {SCHEME} addresses: the file authority.crt of the cluster's CA")
    from dynafast.security.certificates import client_tls  # here: most clients of a trusted network need no ssl

    plain = [address.strip().removeprefix(SCHEME) for address in given]
    return plain, client_tls(Path(os.path.expanduser(ca)))
