"""``dynafast certs rotate``, and what a node makes of the files that it writes."""

import shutil
from pathlib import Path

import pytest

from dynafast.cli.main import Exit, main
from dynafast.errors import AccessDeniedError, ConfigError
from dynafast.protocol.access import Level, Rejection
from dynafast.security import authority as module
from dynafast.security.authority import AUTHORITY, SECRET, Authority
from dynafast.security.bundle import read_bundle
from dynafast.security.certificates import WITHDRAWN
from dynafast.security.credentials import NodeCredentials


def test_the_old_ca_is_retired_only_when_everybody_has_a_successor(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def certs(*words: str) -> tuple[int, str]:
        status = main(["certs", *words, "--from", str(tmp_path)])
        return status, "".join(capsys.readouterr())

    def refusal(*words: str) -> str:
        status, said = certs(*words)
        assert status == Exit.USAGE
        return said

    old = Authority.create(tmp_path)
    old.node("n1")
    for name, days in (("shop", 1), ("gone", 1), ("expired", -2), ("n1", 1)):
        old.token(name, Level.READ, days=days)
    assert "no old CA" in refusal("rotate", "--finish")
    assert certs("rotate")[0] == 0
    assert "--finish" in refusal("rotate")
    certs("node", "n1")
    certs("token", "shop", "--may", "read")
    assert certs("list")[1].count("(old CA)") == 5
    assert "locked out: gone (token), n1 (token). " in refusal("rotate", "--finish")
    certs("revoke", "gone")
    certs("token", "n1", "--may", "read")
    assert certs("rotate", "--finish")[0] == 0
    assert certs("list")[1].count("CA retired") == 4
    assert len(read_bundle(tmp_path / "nodes/n1" / AUTHORITY)) == 1
    assert certs("rotate")[0] == 0
    assert "locked out: n1 (node), n1 (token), shop (token). " in refusal("rotate", "--finish")


def test_a_rotation_that_was_interrupted_can_be_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write, first = module._write, Authority.create(tmp_path)
    (old,) = read_bundle(tmp_path / AUTHORITY)

    def fail_at_the_key(path: Path, data: bytes, *, secret: bool = False) -> None:
        if path.name == SECRET:
            raise ConfigError("the disk is full")
        write(path, data, secret=secret)

    with monkeypatch.context() as patch, pytest.raises(ConfigError):  # noqa: PT012
        patch.setattr(module, "_write", fail_at_the_key)
        first.rotate()
    Authority(tmp_path).rotate()
    assert read_bundle(tmp_path / AUTHORITY)[1:] == [old]


def test_a_lost_ca_is_replaced_as_the_manual_says(tmp_path: Path) -> None:
    lost, stranger = Authority.create(tmp_path / "lost"), Authority.create(tmp_path / "stranger")
    kept, revoked = lost.token("kept", Level.READ), lost.token("revoked", Level.READ)
    lost.withdraw("revoked")
    Authority.create(tmp_path / "new")
    with (tmp_path / "new" / AUTHORITY).open("ab") as bundle:
        bundle.write((lost.folder / AUTHORITY).read_bytes())
    (tmp_path / "new" / WITHDRAWN).write_bytes((lost.folder / WITHDRAWN).read_bytes())
    new = Authority(tmp_path / "new")
    keys = NodeCredentials(new.node("n1"), trusted=False)
    old_pass, new_pass = keys.read(kept), keys.read(new.token("new", Level.READ))
    assert keys.is_revoked(keys.read(revoked).id)
    assert not keys.is_retired(old_pass.issuer)
    new.finish_rotation()
    keys.reload()
    assert (keys.is_retired(old_pass.issuer), keys.is_retired(new_pass.issuer)) == (True, False)
    for token in (kept, stranger.token("new", Level.READ)):
        with pytest.raises(AccessDeniedError):
            keys.read(token)


@pytest.mark.parametrize(("ca_days", "days"), [(10, 99), (99, 10)])
def test_a_certificate_lasts_no_longer_than_its_ca(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ca_days: int, days: int
) -> None:
    monkeypatch.setattr(module, "AUTHORITY_DAYS", ca_days)
    validity = NodeCredentials(Authority.create(tmp_path).node("n1", days=days), trusted=False).validity
    assert round((validity.ends_ms - validity.begins_ms) / 86_400_000) == 10
    assert validity.ends_with_ca == (ca_days < days)


def test_a_node_checks_its_own_certificate_as_its_callers_do(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = Authority.create(tmp_path / "ca")

    def rejection(directory: Path) -> Rejection | None:
        for name in (AUTHORITY, WITHDRAWN):
            shutil.copy(authority.folder / name, directory)
        return NodeCredentials(directory, trusted=False).validity.rejection

    kept, revoked = authority.node("kept"), authority.node("revoked")
    authority.withdraw("revoked")
    assert (rejection(kept), rejection(revoked)) == (None, Rejection.REVOKED)
    stale = shutil.copytree(kept, tmp_path / "stale")
    authority.rotate()
    assert rejection(stale) is None
    authority.node("kept")
    authority.finish_rotation()
    assert (rejection(kept), rejection(stale)) == (None, Rejection.UNTRUSTED_CA)
    assert rejection(authority.node("web", serves_web=True)) is Rejection.FOR_WEB
    monkeypatch.setattr(module, "CA_NAME_PREFIX", "Example Corp ")
    assert rejection(Authority.create(tmp_path / "company").node("n1")) is None
