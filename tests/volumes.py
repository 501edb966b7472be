"""Volumes that a test mounts by listing them in a table of its own."""

from dynafast.system import mounts


def mount_point(tmp_path, monkeypatch):
    """Return a directory that is a mount point while `list_in` has put it into ``mounts.MOUNTED``."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(mounts, "CONFIGURED", tmp_path / "fstab")
    monkeypatch.setattr(mounts, "MOUNTED", tmp_path / "mounts")
    (path := tmp_path.resolve() / "the nas").mkdir()
    return path


def list_in(table, volume):
    escaped = str(volume).replace(" ", "\\040")
    table.write_text(f"# volumes\n\nnas:/backups {escaped} nfs defaults 0 0\n")
