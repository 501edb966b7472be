"""How much a power cut may take in durability ``interval``."""

from dynafast.shell.sync_interval import INTERVAL_BYTES, INTERVAL_NS, SyncInterval


def test_unsynced_writes_are_flushed_once_in_an_interval() -> None:
    interval = SyncInterval()
    assert interval.due(1, 5)
    assert not interval.due(1, 5 + INTERVAL_NS - 1)
    assert interval.due(1, 5 + INTERVAL_NS)


def test_many_bytes_are_flushed_before_the_interval_ends() -> None:
    interval = SyncInterval()
    assert interval.due(1, 5)
    assert not interval.due(INTERVAL_BYTES - 1, 6)
    assert interval.due(INTERVAL_BYTES, 6)


def test_nothing_unsynced_needs_no_flush_and_begins_no_interval() -> None:
    interval = SyncInterval()
    assert not interval.due(0, INTERVAL_NS)
    assert interval.due(1, INTERVAL_NS + 1)
