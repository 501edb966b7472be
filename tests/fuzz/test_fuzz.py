"""A short run of each fuzzer. It must find nothing, and get both past the parsers and into their refusals."""

from collections import Counter

from tests.fuzz import gateway, node, peers


def test_node():
    outcomes = node.fuzz(2, count=150)
    assert outcomes.keys() >= {"FOUND", "FETCHED", "bad-request"}
    assert outcomes["redis lines"]


def test_peers():
    assert sum(map(peers.fuzz, range(6)), Counter()).keys() >= {"STORE", "STORED", "FETCHED", "GOSSIP"}


def test_gateway():
    assert gateway.fuzz(1, count=200).keys() >= {200, 400}
