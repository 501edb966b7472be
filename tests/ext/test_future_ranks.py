"""Release 0.2.0 has stored records whose `last` leaves their rank out."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record

TIME = from_ms(1_700_000_000_000)
EXPIRY = TIME + from_ms(15_000)


@pytest.mark.parametrize(("ahead_ms", "last_ms"), [(0, 15_000), (10_000, 15_000), (7_200_000, 7_205_000)])
def test_a_stored_record_lasts_until_new_writes_outrank_it(ahead_ms, last_ms):
    rank = TIME + from_ms(ahead_ms)
    version = (1, 1, TIME, bytes(16), b"value", (), EXPIRY, (rank, rank, 0, 1))
    stored = Record([(1, 1, TIME)], [version], EXPIRY)
    opened = Record.decode(stored.encode())
    assert opened.last == TIME + from_ms(last_ms)
    assert opened.digest() == stored.digest()
