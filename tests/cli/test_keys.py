"""``dynafast certs node``: the host names in a certificate."""

from pathlib import Path

import pytest
from cryptography import x509

from dynafast.security.authority import NODE_CERTIFICATE, Authority
from tests.cli.conftest import Command


@pytest.mark.parametrize(("name", "own"), [("db_1", ["db_1"]), ("_db_", ["_db_"]), ("db-", []), (".db", [])])
def test_every_valid_node_name_gets_a_certificate(run: Command, tmp_path: Path, name: str, own: list[str]) -> None:
    Authority.create(tmp_path)
    for hosts in (["--host", "app_db_1.internal", "--host", "[2001:db8::1]"], []):  # a renewal keeps the hosts
        assert run("certs", "node", name, *hosts, "--from", str(tmp_path)).status == 0
        certificate = x509.load_pem_x509_certificate((tmp_path / "nodes" / name / NODE_CERTIFICATE).read_bytes())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert names.get_values_for_type(x509.DNSName) == [*own, "localhost", "app_db_1.internal"]
        assert str(names.get_values_for_type(x509.IPAddress)[-1]) == "2001:db8::1"
