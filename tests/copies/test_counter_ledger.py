"""An import keeps its notes on counters outside Python's memory."""

import tracemalloc
from contextlib import closing

from dynafast.copies.counter_ledger import CounterLedger, Counts


def test_a_later_note_replaces_the_earlier_and_counts_may_have_any_size():
    with closing(CounterLedger()) as ledger:
        assert (list(ledger), ledger.get(b"a")) == ([], None)
        notes = [Counts(b"b", 1), Counts(b"a", -(2**70), 0), Counts(b"b", 2**70)]
        for note in notes:
            ledger.put(note)
        assert list(ledger) == notes[1:]
        assert ledger.get(b"a") == notes[1]


def test_many_notes_take_no_more_memory_than_a_few():
    with closing(CounterLedger()) as ledger:
        ledger.put(Counts(b"first", 1))
        tracemalloc.start()
        try:
            for number in range(2000):
                ledger.put(Counts(b"%0200d" % number, 1))
            assert sum(counts.saved for counts in ledger) == 2001
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < 100_000
