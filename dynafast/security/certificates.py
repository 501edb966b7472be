"""Tells node certificates from others that the cluster's CA has signed: those of web servers, and revoked ones."""

import ssl
from collections.abc import Callable, Container
from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from dynafast.errors import ConfigError
from dynafast.security.tls import Tls, dialling_context

WITHDRAWN = "withdrawn"  # the file name of the revocation list
WITHDRAWN_BEGIN = "# The ids of certificates and tokens that are not valid any more"
WITHDRAWN_END = "# end"


def read_withdrawn(path: Path) -> list[str]:
    """Return the ids in a revocation list.

    Raises:
        ConfigError: the list is missing or incomplete. What it lacks would be valid again.
    """
    try:
        lines = path.read_text().splitlines()
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path}, the revocation list, cannot be read: {error}") from error
    if lines[:1] != [WITHDRAWN_BEGIN] or lines[-1] != WITHDRAWN_END:
        raise ConfigError(f"{path}, the revocation list, is incomplete: copy it from the CA directory")
    return lines[1:-1]


def id_of(certificate: x509.Certificate) -> str:
    """Return the id by which a certificate is revoked."""
    return f"{certificate.serial_number:x}"


def is_for_node(certificate: x509.Certificate) -> bool:
    """Whether a certificate is that of a node. Only nodes may use theirs as TLS clients too."""
    try:
        purposes = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return False
    return ExtendedKeyUsageOID.CLIENT_AUTH in purposes


def check_node(der: bytes, revoked: Container[str]) -> None:
    """Raise `ssl.SSLError` unless a certificate, whose signature TLS has verified, is a node's and not revoked."""
    certificate = x509.load_der_x509_certificate(der)
    if not is_for_node(certificate):
        raise _rejected("the server's certificate is for a web server, not for a node")
    if id_of(certificate) in revoked:
        raise _rejected("the server's certificate was revoked")


def client_tls(ca: Path) -> Callable[[], Tls]:
    """Return what begins a client's TLS with a node. Raises ConfigError.

    Each new connection reads the file *ca* again if it has changed, so a running client can follow a new CA. It also
    reads the revocation list beside that file, if there is one.
    """
    version, context = _version(ca), dialling_context(ca)
    ca = ca.absolute()
    path = ca.with_name(WITHDRAWN)

    def check(der: bytes) -> None:
        try:
            check_node(der, read_withdrawn(path) if path.exists() else ())
        except ConfigError as error:
            raise _rejected(str(error)) from error

    def begin() -> Tls:
        nonlocal version, context
        if (found := _version(ca)) != version:
            with suppress(ConfigError):  # the file is being replaced, or was only temporary
                context, version = dialling_context(ca), found
        return Tls(context, accepted=False, check=check)

    return begin


def _version(path: Path) -> tuple[int, ...]:
    """Return what changes whenever a file does; empty: it cannot be found."""
    try:
        found = path.stat()
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_mtime_ns


def _rejected(why: str) -> ssl.SSLError:
    return ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, why)
