"""The authority of a cluster: makes the certificates of nodes and the tokens of clients, and withdraws them.

Its folder is a secret of the administrator, and no node needs it. A node gets a folder of its own, with a private key,
a certificate, the certificate of the authority, and the list of what was withdrawn. A token is a JSON Web Token (RFC
7519) that the authority has signed (ES256), so every node can check it alone.

While the CA is being replaced, ``authority.crt`` has the old certificate behind the new one. Only the new key signs.

May not: know nodes or connections.
"""

import datetime
import ipaddress
import json
import os
import re
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import jwt
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dynafast.errors import ConfigError
from dynafast.protocol import is_label
from dynafast.protocol.access import Level
from dynafast.security.bundle import read_bundle
from dynafast.security.certificates import WITHDRAWN, WITHDRAWN_BEGIN, WITHDRAWN_END, id_of, read_withdrawn
from dynafast.system.files import private
from dynafast.text.advice import command_line

AUTHORITY_DAYS = 20 * 365
NODE_DAYS = 3 * 365
OWN_TOKEN_DAYS = 15 / (24 * 60)
TOKEN_DAYS = 365
DAYS_MAX = AUTHORITY_DAYS

AUTHORITY = "authority.crt"
CA_NAME_PREFIX = "dynafast "
SECRET = "authority.key"  # noqa: S105 - a file name
NODE_KEY, NODE_CERTIFICATE = "node.key", "node.crt"
ALGORITHM = "ES256"
OLD, RETIRED = "old", "retired"  # the key ``ca`` in the rows of `Authority.issued` that an earlier CA has signed
_NODES, _ISSUED = "nodes", "issued"
_HOST = re.compile(r"\w([\w.-]{0,251}\w)?", re.ASCII)  # with underscores, which container names have
_DATE = "%Y-%m-%d"
_HERE = ("localhost", "127.0.0.1", "::1")


class Authority:
    """The authority in *folder*, which `create` has made. Raises ConfigError if the folder has none."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        try:
            key = serialization.load_pem_private_key((folder / SECRET).read_bytes(), password=None)
            self._bundle = read_bundle(folder / AUTHORITY)
        except (OSError, ValueError) as error:
            create = command_line("dynafast", "certs", "create", folder)
            remedy = f"name your CA's directory with --from DIR. If you have none: {create}"
            raise ConfigError(f"{folder} holds no CA: {remedy}") from error
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ConfigError(f"{folder / SECRET} is not a key from dynafast certs")
        own = [ca for ca in self._bundle if ca.public_key() == key.public_key()]
        if not own:
            raise ConfigError(f"{folder / AUTHORITY} lacks the certificate of {SECRET}: restore both from a backup")
        self._key, self._certificate = key, own[0]

    @classmethod
    def create(cls, folder: Path) -> Authority:
        """Make the keys of a new cluster in *folder*. Raises ConfigError if it has some already."""
        if (folder / SECRET).exists():
            raise ConfigError(f"{folder} already holds a CA: choose another directory")
        key, certificate = _new_ca()
        _write(folder / SECRET, _private(key), secret=True)
        _write(folder / AUTHORITY, certificate.public_bytes(serialization.Encoding.PEM))
        authority = cls(folder)
        authority._write_withdrawn([])
        return authority

    def node(
        self, name: str, hosts: Sequence[str] = (), *, days: float = NODE_DAYS, serves_web: bool | None = None
    ) -> Path:
        """Make a key and a certificate for the node *name*; return the folder that the node needs.

        Args:
            name: the name of the node. A second certificate for it replaces the first one in the folder.
            hosts: names and IP addresses by which redis clients and browsers reach it, beside *name* and this machine.
                If there are none, those of the last certificate for *name* in the folder.
            days: how long the certificate is valid.
            serves_web: the certificate is for a web server, and gives no rights. None: as the last one for *name* was,
                so that a renewal never adds rights.

        Raises:
            ConfigError: *name* cannot name a node, a host is none, or a web server and a node would share a host.
        """
        _check_name("node", name)
        folder = self.folder / _NODES / name
        hosts = hosts or _hosts_in(folder / NODE_CERTIFICATE)
        if serves_web is None:
            serves_web = self.last_was_for_web(name)
        own = [name] if _HOST.fullmatch(name) else []  # a node name such as "db-" is not a host name
        names = _names([*own, *_HERE, *hosts])
        claimed = {str(each.value).lower() for each in names} - set(_HERE)
        kind = "web" if serves_web else "node"
        self._check_hosts(name, kind, claimed)
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, *([] if serves_web else [ExtendedKeyUsageOID.CLIENT_AUTH])]
        certificate = (
            _certificate(subject, key.public_key(), days)
            .issuer_name(self._certificate.subject)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(signs=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        _write(folder / NODE_KEY, _private(key), secret=True)
        _write(folder / NODE_CERTIFICATE, certificate.public_bytes(serialization.Encoding.PEM))
        for shared in (AUTHORITY, WITHDRAWN):
            _write(folder / shared, (self.folder / shared).read_bytes())
        self._note(kind, name, id_of(certificate), days, hosts=sorted(claimed))
        return folder

    def _check_hosts(self, name: str, kind: str, claimed: set[str]) -> None:
        """Raise ConfigError if a new certificate would let a web server pose as a node, and collect tokens.

        Redis clients check only the host name. Loopback is left out, since every certificate has it.
        """
        valid = self._valid()
        if kind == "web":
            rivals = [row for row in valid if row["kind"] == "node"]
        else:
            # A web server that becomes a node gets all rights anyway.
            rivals = [row for row in valid if row["kind"] == "web" and row["name"] != name]
            # A renewal exposes no further host, and a refusal would let the node's certificate expire.
            for row in self._rows():
                if row["kind"] == "node" and row["name"] == name:
                    claimed = claimed - self._hosts_of(row)
        for row in rivals:
            if shared := claimed & self._hosts_of(row):
                owner = "web server" if row["kind"] == "web" else "node"
                revoke = command_line("dynafast", "certs", "revoke", row["id"][:16], "--from", self.folder)
                raise ConfigError(
                    f"{owner} {row['name']} has a certificate for {min(shared)}, so a web server could pose as a node "
                    "to Redis clients. Give the web server its own name and --host. "
                    f"If that certificate is no longer used, delete its key and run: {revoke}"
                )

    def _hosts_of(self, row: dict[str, Any]) -> set[str]:
        """Return the hosts of an issued certificate. Releases up to 0.6.0 have kept them only in the certificate."""
        if "hosts" in row:
            return set(row["hosts"])
        hosts = _hosts_in(self.folder / _NODES / row["name"] / NODE_CERTIFICATE, id=row["id"])
        return {host.lower() for host in (row["name"], *hosts)}

    def _valid(self) -> list[dict[str, Any]]:
        """Return those of the `issued` that have neither expired, nor been revoked, nor lost their CA."""
        today = datetime.datetime.now(datetime.UTC).strftime(_DATE)
        unexpired = [row for row in self.issued() if row["ends"] >= today]
        return [row for row in unexpired if not row["withdrawn"] and row.get("ca") != RETIRED]

    def last_was_for_web(self, name: str) -> bool:
        """Whether the last certificate for *name* was a web server's, even if it was revoked or moved away since."""
        kinds = [row["kind"] for row in self._rows() if row["name"] == name and row["kind"] != "token"]
        return kinds[-1:] == ["web"]

    def token_gains_rights(self, name: str, level: Level, prefix: str | None) -> bool:
        """Whether such a token may do something that the last token for *name* may not."""
        earlier = [row for row in self._rows() if row["name"] == name and row["kind"] == "token"]
        if not earlier:
            return False
        last = earlier[-1]
        return level > Level[last["may"].upper()] or not (prefix or "").startswith(last.get("prefix") or "")

    def token(self, name: str, level: Level, *, prefix: str | None = None, days: float = TOKEN_DAYS) -> str:
        """Return a new token for *name*, which is valid for *days* days.

        With *prefix*, its owner may only use the keys that begin with it. Raises ConfigError.
        """
        _check_name("token", name)
        if prefix is not None and not prefix.isprintable():
            raise ConfigError(f"the prefix of a token must be text, got {prefix!r}")
        if prefix is not None and level is Level.ADMIN:
            raise ConfigError("an admin may use all keys: leave the prefix out")
        id = secrets.token_hex(8)
        self._note("token", name, id, days, may=level.name.lower(), prefix=prefix)
        return self._sign(name, id, level, prefix, days)

    def own_token(self) -> str:
        """Return an admin token that lasts for `OWN_TOKEN_DAYS`, for a request of the CA itself. It is not listed."""
        return self._sign("ca", secrets.token_hex(8), Level.ADMIN, None, OWN_TOKEN_DAYS)

    def _sign(self, name: str, id: str, level: Level, prefix: str | None, days: float) -> str:
        now = int(time.time())
        claims: dict[str, Any] = {"sub": name, "jti": id, "iat": now, "exp": now + round(days * 86_400)}
        claims["may"] = level.name.lower()
        if prefix is not None:
            claims["prefix"] = prefix
        return jwt.encode(claims, token_key(self._key), algorithm=ALGORITHM)

    def issued(self) -> list[dict[str, Any]]:
        """Return what this authority has made, the oldest first, with the key ``withdrawn`` for each. No secrets."""
        revoked = set(self.revoked())
        return [{**row, "withdrawn": row["id"] in revoked} for row in self._rows()]

    def issued_to(self, name: str) -> list[dict[str, Any]]:
        """Return those of the `issued` that *name* has, or the one whose id or text it is."""
        with suppress(jwt.InvalidTokenError, KeyError):
            name = jwt.decode(name, options={"verify_signature": False})["jti"]
        return [row for row in self.issued() if name in (row["name"], row["id"], row["id"][:16])]

    def revoked(self) -> list[str]:
        """Return the ids in the revocation list."""
        return read_withdrawn(self.folder / WITHDRAWN)

    def withdraw(self, name: str) -> int:
        """Withdraw all certificates and tokens that *name* has, or the one whose id or text it is. Return how many.

        The list is copied into the folders of nodes that are still here; others need a copy of the file `WITHDRAWN`.
        """
        rows = [row for row in self.issued_to(name) if not row["withdrawn"]]
        if not rows:
            return 0
        self._write_withdrawn([*self.revoked(), *(row["id"] for row in rows)])
        return len(rows)

    def rotate(self) -> None:
        """Create a new CA, which signs from now on. The old one stays in ``authority.crt`` until `finish_rotation`.

        The new key is written last, so a call that was interrupted can be repeated.

        Raises:
            ConfigError: the last rotation is not finished.
        """
        if self._is_rotating:
            raise ConfigError(
                f"{self.folder} has an old and a new CA already: complete that with dynafast certs rotate --finish"
            )
        key, certificate = _new_ca()
        self._write_rows([{"ca": OLD, **row} for row in self._rows()])
        self._write_bundle([certificate, *self._bundle[self._bundle.index(self._certificate) :]])
        _write(self.folder / SECRET, _private(key), secret=True)
        self._key, self._certificate = key, certificate

    def finish_rotation(self) -> None:
        """Remove the old CA from ``authority.crt``, which invalidates all that it has issued.

        Raises:
            ConfigError: there is no old CA, or somebody has valid credentials only from that one.
        """
        if not self._is_rotating:
            raise ConfigError(f"{self.folder} has no old CA to retire: begin with dynafast certs rotate")
        valid = self._valid()
        old, new = ({(row["name"], row["kind"]) for row in valid if row.get("ca") == ca} for ca in (OLD, None))
        if left := sorted(old - new):
            names = ", ".join(f"{name} ({kind})" for name, kind in left)
            raise ConfigError(
                f"these have credentials only from the old CA, and would be locked out: {names}. "
                "Issue new ones, or revoke those that are not needed"
            )
        self._write_rows([{**row, "ca": RETIRED} if "ca" in row else row for row in self._rows()])
        self._write_bundle([self._certificate])

    @property
    def _is_rotating(self) -> bool:
        return self._bundle[0] == self._certificate and len(self._bundle) > 1

    def _rows(self) -> list[dict[str, Any]]:
        path = self.folder / _ISSUED
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []

    def _write_rows(self, rows: Sequence[dict[str, Any]]) -> None:
        _write(self.folder / _ISSUED, "".join(json.dumps(row) + "\n" for row in rows).encode(), secret=True)

    def _write_bundle(self, bundle: list[x509.Certificate]) -> None:
        self._share(AUTHORITY, b"".join(ca.public_bytes(serialization.Encoding.PEM) for ca in bundle))
        self._bundle = bundle

    def _write_withdrawn(self, ids: Sequence[str]) -> None:
        self._share(WITHDRAWN, "\n".join([WITHDRAWN_BEGIN, *ids, WITHDRAWN_END, ""]).encode())

    def _share(self, name: str, data: bytes) -> None:
        """Write a file here, and into the folders of nodes that are still here."""
        for directory in [self.folder, *(self.folder / _NODES).glob("*/")]:
            _write(directory / name, data)

    def _note(self, kind: str, name: str, id: str, days: float, **more: object) -> None:
        ends = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
        row = {"kind": kind, "name": name, "id": id, "ends": ends.strftime(_DATE), **more}
        with open(self.folder / _ISSUED, "a", opener=private) as file:
            file.write(json.dumps(row) + "\n")


def token_key(key: ec.EllipticCurvePrivateKey | ec.EllipticCurvePublicKey) -> Any:
    """Return a CA's key as PyJWT takes it: bound to its algorithm from release 2.16 on, and bare before."""
    return jwt.Key.load(key, ALGORITHM) if hasattr(jwt, "Key") else key


def _check_name(what: str, name: str) -> None:
    if not is_label(name) or not name.strip("."):
        raise ConfigError(
            f"the name of a {what} must have 1 to 64 letters, digits, dots, dashes or underscores, got {name!r}"
        )


def _new_ca() -> tuple[ec.EllipticCurvePrivateKey, x509.Certificate]:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, CA_NAME_PREFIX + secrets.token_hex(4))])
    return key, (
        _certificate(name, key.public_key(), AUTHORITY_DAYS)
        .issuer_name(name)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )


def _certificate(subject: x509.Name, key: ec.EllipticCurvePublicKey, days: float) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))  # the clocks of other machines may be behind
        .not_valid_after(now + datetime.timedelta(days=days))
    )


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _hosts_in(path: Path, *, id: str | None = None) -> list[str]:
    """Return the names and addresses in a certificate that may be there. With *id*, no other certificate counts."""
    try:
        certificate = x509.load_pem_x509_certificate(path.read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except OSError, ValueError, x509.ExtensionNotFound:
        return []
    if id not in (None, id_of(certificate)):
        return []
    return [*names.get_values_for_type(x509.DNSName), *map(str, names.get_values_for_type(x509.IPAddress))]


def _names(hosts: Sequence[str]) -> list[x509.GeneralName]:
    names: list[x509.GeneralName] = []
    for host in dict.fromkeys(hosts):
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))))
        except ValueError:
            if _HOST.fullmatch(host) is None:
                raise ConfigError(f"a host must be a name or an IP address, without a port, got {host!r}") from None
            names.append(x509.DNSName(host))
    return names


def _private(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _write(path: Path, data: bytes, *, secret: bool = False) -> None:
    """Write a file in one step, so that a node which reads it meanwhile sees the old or the new one.

    Raises ConfigError.
    """
    unfinished = path.with_name(f".{path.name}.new")
    try:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        unfinished.unlink(missing_ok=True)
        with open(unfinished, "xb", opener=private if secret else _public) as file:
            file.write(data)
        unfinished.replace(path)
    except OSError as error:
        raise ConfigError(f"{path} cannot be written: {error.strerror}") from error


def _public(path: str, flags: int) -> int:
    """Open a certificate or a list of them to write it. All may read it, and only its owner may change it."""
    return os.open(path, flags, 0o644)
