"""The questions of `Quorums`, asked for every set of hosts in every small layout."""

from itertools import combinations, product

import pytest

from dynafast._ext.request.counting import Quorums, distinct_seats

# N, R, W and the number of regions.
CLUSTERS = [(n, r, w, 1) for n in (1, 2, 3, 4) for r in range(1, n + 1) for w in range(1, n + 1)]
CLUSTERS += [(2, 1, 2, 2), (2, 2, 1, 2), (3, 2, 2, 2), (3, 1, 3, 2), (3, 3, 1, 2)]


def quorums_of(n, r, w, regions):
    return Quorums(n=n, r=r, w=w, regions=range(regions))


def layouts(seats):
    """Yield each way to share out some seats among hosts, as a list of their masks."""
    if seats == 0:
        yield []
        return
    bit = 1 << seats - 1
    for masks in layouts(seats - 1):
        yield [*masks, bit]
        for index, mask in enumerate(masks):
            yield [*masks[:index], mask | bit, *masks[index + 1 :]]


def ballots(seats):
    """Yield the votes of each set of hosts in each layout, with the number of hosts in the layout."""
    for masks in layouts(seats):
        for count in range(len(masks) + 1):
            for votes in combinations(enumerate(masks), count):
                yield votes, len(masks)


def seats_of(votes):
    return sum(mask for _, mask in votes)


def passing(quorums, question):
    """Return the sets of seats with which a question can hold, whatever the layout."""
    found = {seats_of(votes) for votes, hosts in ballots(quorums.replicas) if question(votes, hosts)}
    assert quorums.scope in found
    return found


def of_one_region(cluster, size):
    n, _, _, regions = cluster
    for region in range(regions):
        for seats in combinations(range(region * n, region * n + n), size):
            yield sum(1 << seat for seat in seats)


@pytest.mark.parametrize("cluster", CLUSTERS, ids=str)
def test_each_kind_of_quorum_shares_a_seat_with_all_that_it_must_meet(cluster):
    n, _, w, _ = cluster
    quorums = quorums_of(*cluster)
    agreements = passing(quorums, quorums.agrees)
    listings = passing(quorums, lambda votes, hosts: quorums.misses_agreement(votes, hosts) is None)
    copies = passing(quorums, quorums.meets_every_write)
    restores = passing(quorums, quorums.meets_every_read)
    assert all(one & other for one, other in product(agreements, agreements | listings | copies | restores))
    assert all(copy & write for copy, write in product(copies, of_one_region(cluster, w)))
    assert all(restore & read for restore, read in product(restores, of_one_region(cluster, n - w + 1)))


@pytest.mark.parametrize("cluster", [cluster for cluster in CLUSTERS if cluster[3] == 1], ids=str)
def test_without_regions_a_quorum_has_as_many_hosts_as_seats_or_else_everything(cluster):
    n, r, w, _ = cluster
    quorums = quorums_of(*cluster)
    most = n // 2 + 1
    sizes = {
        quorums.agrees: most,
        quorums.meets_every_write: max(most, r, n - w + 1),
        quorums.meets_every_read: max(most, w),
    }
    for (votes, hosts), (question, size) in product(ballots(n), sizes.items()):
        expected = distinct_seats(votes) >= size if hosts >= size else len(votes) == hosts
        assert question(votes, hosts) is expected, (question, votes, hosts)


@pytest.mark.parametrize(
    ("votes", "hosts", "regions", "expected"),
    [
        ([(0, 0o11), (1, 0o22)], 3, 2, True),  # two keepers of an empty region
        ([(0, 0o33)], 2, 2, False),  # four seats, but on one disk
        ([(0, 1), (1, 2), (2, 4)], 4, 2, False),  # most hosts, but only one region
        ([(0, 0o11), (1, 0o22), (2, 0o44)], 6, 3, False),  # the same, although it keeps the seats of another
        ([(0, 0o7), (1, 0o70)], 3, 3, True),  # two regions with one host each
    ],
)
def test_an_agreement_needs_most_seats_on_most_hosts(votes, hosts, regions, expected):
    assert quorums_of(3, 2, 2, regions).agrees(votes, hosts) is expected


def test_two_of_three_keepers_of_an_empty_region_suffice_for_copies():
    quorums = quorums_of(3, 2, 2, 2)
    votes = [(0, 0o11), (1, 0o22)]
    assert quorums.meets_every_write(votes, 3)
    assert quorums.meets_every_read(votes, 3)


def test_a_copy_needs_the_only_host_of_a_region():
    quorums = quorums_of(3, 2, 2, 2)
    assert not quorums.meets_every_write([(0, 0o01), (1, 0o02), (2, 0o44)], 4)
    assert quorums.meets_every_write([(0, 0o01), (1, 0o02), (3, 0o30)], 4)


def test_the_seats_of_other_regions_do_not_count():
    second = Quorums(n=3, r=2, w=2, regions=range(1, 2), is_local=True)
    assert not second.agrees([(0, 0o01), (1, 0o02), (2, 0o14)], 3)
    assert second.agrees([(0, 0o30)], 1)
    assert not second.is_majority(0o17)


@pytest.mark.parametrize(("n", "w"), [(2, 2), (3, 2), (3, 3), (5, 3)])
def test_a_copy_meets_every_handed_write_while_fewer_than_w_hosts_are_silent(n, w):
    """Host i has seat i, and the two further hosts are fallbacks. A silent fallback has not delivered its hint."""
    quorums = Quorums(n=n, r=1, w=w)
    for silent in (hosts for count in range(w) for hosts in combinations(range(n + 2), count)):
        seats = [1 << host if host < n else 0 for host in silent]
        present = [host for host in range(n) if host not in silent]
        writes = [set(reached) for reached in combinations(range(n), w - seats.count(0))]
        for voters in (hosts for count in range(n + 1) for hosts in combinations(present, count)):
            meets_all = all(reached.intersection(voters) for reached in writes)
            assert quorums.meets_handed_writes([(host, 1 << host) for host in voters], seats) is meets_all
        assert quorums.meets_handed_writes([(host, 1 << host) for host in present], seats)
        assert not quorums.may_hide_write(len(silent))
    assert quorums.may_hide_write(w)
