"""The windows with which the feed, backups and mirrors scan the ring."""

import pytest

from dynafast._ext.states import StatePage
from dynafast.client.feed.scan import Scan
from dynafast.protocol import cursor_at

CLUSTER = bytes(8)


def respond(scan, cursor, load):
    response = {"page": StatePage().data, "states": [], "cursor": cursor, "partitions": 8, "load": load}
    scan.take(scan.open_windows()[0], response)
    return scan.finished()


@pytest.mark.parametrize("load", [0, 2, 34, 50, 60])
def test_a_scan_that_resumes_among_the_items_of_one_key_reaches_the_end(load):
    first, second = (cursor_at(CLUSTER, 0, bytes(8) + item) for item in (b"a", b"b"))
    scan = Scan(CLUSTER, b"", first, None, packed=True, local=False)
    respond(scan, second, 100)
    assert any(respond(scan, None, load).next is None for _ in range(2000))
