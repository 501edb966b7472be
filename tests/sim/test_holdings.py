"""What the checks take for the values of a record."""

from dynafast._ext.data.record import Record
from dynafast.sim.checks.holdings import values_of


def version(actor, write, expiry, touched):
    return actor, 1, 10, bytes([write]) * 16, b"v", (), expiry, (0, 0, touched)


def test_a_copy_that_has_missed_a_touch_is_no_value_but_a_sibling_is():
    versions = [version(1, 7, 500, 20), version(2, 7, 900, 0), version(3, 8, 900, 0)]
    record = Record([row[:3] for row in versions], versions)
    assert values_of(bytes(8) + b"key", record) == {(1, 1): 500, (3, 1): 900}
