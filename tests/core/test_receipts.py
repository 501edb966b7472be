"""A receipt counts what the quorum has counted, also while a seat moves."""

import pytest

from dynafast._ext.codec import FrameReader, frame
from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.requests import pipe
from tests.core.stories import holders


def put_with_stated_seats(restate):
    """Return the response to a put with w=3. *restate* turns the seats of the two peers into those that they state."""
    cluster = Cluster(3)
    coordinator, *peers = holders(cluster, b"k")
    client = pipe(coordinator)
    for peer in peers:
        cluster.hold(peer, coordinator)
    client.send([Op.PUT, 1, b"k", b"v", None, b"1" * 16, {"w": 3}])
    cluster.step()

    responses = []
    for peer in peers:
        for connection, data in cluster.held.pop((peer.name, coordinator.name)):
            messages = FrameReader().feed(data)
            responses += [(connection, message) for message in messages if message[0] == Op.STORED]
    stated = restate(*(message[2] for _, message in responses))
    for (connection, message), seats in zip(responses, stated, strict=True):
        message[2] = seats
        cluster.deliver(coordinator, connection, frame(message))
    cluster.step()
    [response] = client.answers()
    return response


@pytest.mark.parametrize("restate", [lambda one, two: (one | two, two), lambda one, two: (one, one | two)])
def test_both_owners_of_a_moving_seat_count_if_the_old_one_has_another_seat(restate):
    needed, replicas, primaries, *_ = put_with_stated_seats(restate)[5]
    assert (needed, replicas, primaries) == (3, 3, 3)


def test_both_owners_of_a_moving_seat_count_once_if_they_have_no_other():
    assert put_with_stated_seats(lambda one, _two: (one, one))[2] == "uncertain"
