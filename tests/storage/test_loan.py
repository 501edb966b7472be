"""The memory that the record cache borrows from the block cache."""

import pytest

from dynafast.storage.budget import MIB, Budget, plan
from dynafast.storage.loan import REPAID_MAX, CacheLoan
from dynafast.storage.rocks import RocksStore

BUDGET = Budget()


class Blocks:
    """A block cache that frees memory only when it is told to."""

    def __init__(self, usage):
        self.usage = usage
        self.capacity = BUDGET.block_cache

    def set_capacity(self, capacity):
        self.capacity = capacity

    def get_usage(self):
        return self.usage


def grown(loan, blocks, capacity=BUDGET.record_cache):
    for _ in range(50):
        capacity = loan.adjust(blocks, used=capacity)
    return capacity


def test_the_block_cache_keeps_what_the_record_cache_does_not_fill():
    blocks = Blocks(0)
    assert CacheLoan(BUDGET).adjust(blocks, used=100 * MIB) == BUDGET.record_cache
    assert blocks.capacity == BUDGET.block_cache


def test_only_what_the_block_cache_has_freed_is_lent():
    loan, blocks = CacheLoan(BUDGET), Blocks(BUDGET.block_cache)
    assert grown(loan, blocks) == BUDGET.record_cache
    blocks.usage = blocks.capacity
    assert BUDGET.record_cache < grown(loan, blocks) == BUDGET.record_cache + BUDGET.block_cache - blocks.usage


@pytest.mark.parametrize(("keys", "size"), [(10**6, 3 * BUDGET.total), (15 * 10**6, BUDGET.total)])
def test_a_store_that_has_grown_gets_the_loan_back_in_steps(keys, size):
    loan, blocks = CacheLoan(BUDGET), Blocks(0)
    capacity = grown(loan, blocks)
    assert capacity == BUDGET.record_cache + BUDGET.block_cache // 2
    loan.note_store(keys, size)
    for _ in range(100):
        before, capacity = capacity, loan.adjust(blocks, used=capacity)
        assert before - REPAID_MAX <= capacity
        assert capacity + blocks.capacity == BUDGET.record_cache + BUDGET.block_cache
    assert capacity == BUDGET.record_cache


def test_a_cache_whose_size_was_given_borrows_nothing():
    assert grown(CacheLoan(plan(512, 256, limit=None)), Blocks(0)) == 256 * MIB


def test_rocksdb_gives_up_what_is_lent(tmp_path):
    store = RocksStore(tmp_path)
    lent = store.record_cache_capacity(used=BUDGET.record_cache) - BUDGET.record_cache
    assert lent > 0
    assert store.number("block-cache-capacity") == BUDGET.block_cache - lent
    store.close()
