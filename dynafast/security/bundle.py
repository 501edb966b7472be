"""The CAs in a file ``authority.crt``. There are two while a cluster replaces its CA."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from dynafast.protocol.access import Validity


def read_bundle(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a PEM file, of which there is at least one. Raises OSError or ValueError."""
    return x509.load_pem_x509_certificates(path.read_bytes())


def ca_id(ca: x509.Certificate) -> bytes:
    """Return what identifies a CA even if its certificate is renewed: its public key."""
    return ca.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


def issuers(certificate: x509.Certificate, cas: Iterable[x509.Certificate]) -> list[x509.Certificate]:
    """Return those of *cas* that have signed *certificate*."""
    return [ca for ca in cas if _has_signed(ca, certificate)]


def validity(chain: Sequence[x509.Certificate], cas: Iterable[x509.Certificate]) -> Validity:
    """Return when TLS accepts a node's *chain* of certificates. It checks the dates of their CA too."""
    ends_ms = min(map(_ends_ms, chain))
    ca_ends_ms = max(map(_ends_ms, issuers(chain[-1], cas)), default=ends_ms)
    begins_ms = max(int(each.not_valid_before_utc.timestamp() * 1000) for each in chain)
    return Validity(begins_ms=begins_ms, ends_ms=min(ends_ms, ca_ends_ms), ends_with_ca=ca_ends_ms < ends_ms)


def _has_signed(ca: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(ca)
    except InvalidSignature, UnsupportedAlgorithm, ValueError, TypeError:
        return False
    return True


def _ends_ms(certificate: x509.Certificate) -> int:
    return int(certificate.not_valid_after_utc.timestamp() * 1000)
