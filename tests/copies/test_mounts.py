"""No series of backups begins in an empty mount point, and every other new directory is fine."""

import shutil

import pytest

from dynafast.copies.backups.locations import backups_at
from dynafast.errors import BackupError
from dynafast.system import mounts
from tests.volumes import list_in, mount_point


@pytest.fixture
def volume(tmp_path, monkeypatch):
    return mount_point(tmp_path, monkeypatch)


def begin(directory):
    with backups_at(directory).writing(create=True):
        (directory / "00000001.backup").touch()


@pytest.mark.parametrize("is_configured", [False, True])
def test_a_new_process_writes_nothing_while_the_volume_is_away(volume, is_configured):
    list_in(mounts.MOUNTED, volume)
    if is_configured:
        list_in(mounts.CONFIGURED, volume)
    else:
        begin(volume / "shop")
        shutil.rmtree(volume / "shop")
    mounts.MOUNTED.unlink()
    for directory in (volume, volume / "shop", volume / "2027" / "01"):
        with pytest.raises(BackupError, match=r"no volume is mounted at .*the nas\. Mount it"):
            begin(directory)
    assert not any(volume.iterdir())
    list_in(mounts.MOUNTED, volume)
    begin(volume / "shop")


def test_a_series_may_start_over_on_a_mounted_volume_or_beside_one_that_is_away(volume):
    list_in(mounts.MOUNTED, volume)
    for directory in (volume / "shop", volume.with_name("local")):
        begin(directory)
        shutil.rmtree(directory)
        begin(directory)
        mounts.MOUNTED.write_text("")


def test_a_user_without_a_home_can_back_up(volume, tmp_path):
    (tmp_path / "state").touch()
    list_in(mounts.MOUNTED, volume)
    begin(volume / "shop")


@pytest.mark.parametrize("is_last_part", [False, True])
def test_a_mount_point_counts_however_links_spell_it(volume, tmp_path, is_last_part):
    link = tmp_path / "link"
    link.symlink_to(volume if is_last_part else volume.parent)
    spelling = link if is_last_part else link / volume.name
    list_in(mounts.CONFIGURED, spelling)
    for directory in (volume, spelling):
        with pytest.raises(BackupError, match="no volume is mounted"):
            begin(directory / "shop")
    list_in(mounts.MOUNTED, volume)
    begin(spelling / "shop")


def test_swap_has_no_mount_point_in_the_current_directory(volume, monkeypatch):
    monkeypatch.chdir(volume)
    list_in(mounts.CONFIGURED, "none")
    begin(volume / "none")
