from itertools import islice

from dynafast.protocol.backoff import Backoff


def test_pauses_double_up_to_the_longest_and_each_loop_begins_again():
    backoff = Backoff(0.25, 1.5)
    assert list(islice(backoff, 5)) == [0.25, 0.5, 1.0, 1.5, 1.5]
    assert next(iter(backoff)) == 0.25


def test_nanoseconds_stay_integers():
    pause = Backoff(100, 2_000).pause(3)
    assert (pause, type(pause)) == (800, int)


def test_an_outage_of_any_length_does_not_overflow():
    assert Backoff(0.001, 60.0).pause(10**9) == 60.0
