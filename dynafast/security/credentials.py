"""A node's credentials: its certificate, and how it checks others' certificates and tokens without asking anybody.

May not: decide what a caller may do with its rights.
"""

import ssl
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from dynafast._ext.wire.connection import Connection
from dynafast.errors import AccessDeniedError, ConfigError
from dynafast.protocol.access import NOBODY, Level, Pass, Rejection
from dynafast.security.authority import ALGORITHM, AUTHORITY, CA_NAME_PREFIX, NODE_CERTIFICATE, NODE_KEY, token_key
from dynafast.security.bundle import ca_id, issuers, read_bundle, validity
from dynafast.security.certificates import WITHDRAWN, check_node, id_of, is_for_node, read_withdrawn
from dynafast.security.entrance import PEER_PROTOCOL, Entrance
from dynafast.security.tls import Tls, dialling_context, trust

TOKEN_MAX = 4096
NEVER_MS = 2**62

_MALFORMED = "this is not a token: pass exactly the output of dynafast certs token, or to a command --token @FILE"
_LEVELS = {level.name.lower(): level for level in Level if level is not Level.NONE}


class NodeCredentials:
    """The files in *folder*, which ``dynafast certs node`` has made. Raises ConfigError.

    Args:
        folder: where the files are.
        trusted: whether connections without encryption have all rights, and those without a token too. This is for the
            time in which a cluster changes to TLS.

    Attributes:
        validity: that of this node's certificate.
        revoked: the ids in its revocation list.
        ca_count: how many CAs the node trusts. It accepts the certificates and tokens of each.
    """

    def __init__(self, folder: Path, *, trusted: bool) -> None:
        self.folder = folder
        self.trusted = trusted
        self._known: dict[bytes, x509.Certificate] = {}  # all CAs that were ever trusted, by their ids
        self.reload()

    def reload(self) -> None:
        """Read all files again. New connections use them. Raises ConfigError, and then goes on with the old ones."""
        files = (NODE_CERTIFICATE, NODE_KEY)
        dialling = dialling_context(self.folder / AUTHORITY)
        dialling.set_alpn_protocols([PEER_PROTOCOL])
        accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        accepting.verify_mode = ssl.CERT_OPTIONAL  # nodes have a certificate, clients a token
        accepting.minimum_version = ssl.TLSVersion.TLSv1_2  # redis clients on old systems have no other
        accepting.num_tickets = 0
        trust(accepting, self.folder / AUTHORITY)
        try:
            for context in (dialling, accepting):
                context.load_cert_chain(*(str(self.folder / name) for name in files))
            cas, own = read_bundle(self.folder / AUTHORITY), read_bundle(self.folder / NODE_CERTIFICATE)
            withdrawn = frozenset(read_withdrawn(self.folder / WITHDRAWN))
        except (OSError, ValueError) as error:  # ssl.SSLError is an OSError
            raise ConfigError(
                f"{self.folder} must have {', '.join(files)} and {AUTHORITY}, from dynafast certs node: {error}"
            ) from error
        signers = {ca_id(ca): key for ca in cas if isinstance(key := ca.public_key(), ec.EllipticCurvePublicKey)}
        if not signers:
            raise ConfigError(f"{self.folder / AUTHORITY} is not a certificate from dynafast certs")
        self._dialling, self._accepting, self._signers = dialling, accepting, signers
        self.revoked = withdrawn
        trusted = {ca_id(ca): ca for ca in cas}
        self._known |= trusted
        self._retired = self._known.keys() - trusted.keys()
        rejection = _rejection(own[0], cas, self.revoked)
        self.validity = replace(validity(own, cas), rejection=rejection, id=id_of(own[0]))
        self.ca_count = len(trusted)

    def accept(self, connection: Connection, submit: Callable[[Entrance], None]) -> None:
        """Put TLS before a connection that somebody has opened to this node. `Entrance` describes *submit*."""
        connection.filter = Entrance(connection, self._accepting, self.caller, submit)

    def dial(self) -> Tls:
        """Return the TLS of a connection that this node opens to another one."""
        return Tls(self._dialling, accepted=False, check=partial(check_node, revoked=self.revoked))

    def is_revoked(self, id: str) -> bool:
        """Whether the administrator has revoked the token or certificate with that id."""
        return id in self.revoked

    def is_retired(self, issuer: bytes) -> bool:
        """Whether the CA with that id was trusted, and is not any more."""
        return issuer in self._retired

    def caller(self, tls: Tls) -> Pass:
        """Return what the certificate at the other end of a connection stands for: all rights, or none without one.

        TLS has checked until when it is valid. A connection goes on after that, since its node has a new one by then.
        """
        found = tls.certificate()
        if found is None:
            return NOBODY
        certificate = x509.load_der_x509_certificate(found)
        if not is_for_node(certificate):
            return NOBODY  # it is for a web server
        name = certificate.subject.rfc4514_string().partition("=")[2]
        issuer = next(map(ca_id, issuers(certificate, self._known.values())), b"")  # it may be retired by now
        return Pass(name=name, id=id_of(certificate), level=Level.ADMIN, ends_ms=NEVER_MS, issuer=issuer)

    def read(self, token: str) -> Pass:
        """Return what a token stands for. Whether it has expired or was revoked is for the caller to check.

        Raises:
            AccessDeniedError: it is no token, or no CA that this node trusts has made it.
        """
        if not token:
            raise AccessDeniedError("the token is empty: pass the output of dynafast certs token")
        if len(token) > TOKEN_MAX:
            raise AccessDeniedError(_MALFORMED)
        try:
            issuer, claims = self._verify(token)
            prefix = claims.get("prefix")
            return Pass(
                name=claims["sub"],
                id=claims["jti"],
                level=_LEVELS[claims["may"]],
                prefix=None if prefix is None else prefix.encode(),
                ends_ms=int(claims["exp"]) * 1000,
                issuer=issuer,
            )
        except jwt.InvalidSignatureError as error:
            raise AccessDeniedError("the token was not issued by this cluster's CA") from error
        except (jwt.InvalidTokenError, KeyError, ValueError, AttributeError, TypeError, RecursionError) as error:
            raise AccessDeniedError(_MALFORMED) from error

    def _verify(self, token: str) -> tuple[bytes, dict[str, Any]]:
        """Return the id of the CA that has signed *token*, and its claims. Raises `jwt.InvalidTokenError`."""
        for issuer, key in self._signers.items():
            with suppress(jwt.InvalidSignatureError, jwt.InvalidKeyError):  # another CA's, or one on another curve
                return issuer, jwt.decode(
                    token,
                    token_key(key),
                    algorithms=[ALGORITHM],
                    options={"require": ["sub", "jti", "exp"], "verify_exp": False, "verify_iat": False},
                )
        raise jwt.InvalidSignatureError


def _rejection(own: x509.Certificate, cas: Sequence[x509.Certificate], revoked: Container[str]) -> Rejection | None:
    """Check a node's own certificate as its callers do.

    One that ``dynafast certs`` has not made is left alone. Clients may trust a company's CA, which the node lacks.
    """
    if not own.issuer.rfc4514_string().startswith(f"CN={CA_NAME_PREFIX}"):
        return None
    if not issuers(own, cas):
        return Rejection.UNTRUSTED_CA
    if id_of(own) in revoked:
        return Rejection.REVOKED
    return None if is_for_node(own) else Rejection.FOR_WEB
