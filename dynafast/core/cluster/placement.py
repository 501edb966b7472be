"""Computes which nodes should serve each partition: a pure function from the members to the preference lists.

All nodes that know the same members compute the same lists, in whatever order they heard of them. So there is no
leader, and nothing to agree on. Source: Dynamo (SOSP 2007), section 6.2, strategy 3 (equal partitions).

`place` keeps these rules; an earlier rule takes precedence over a later one:

1. The first N nodes of a list are on distinct hosts.
2. They are in distinct zones as far as the weights allow: always if no zone weighs more than one replica per partition.
3. Each member holds its share of the replicas by weight, at most 8 % more. The tolerance has three parts: that of
   `_bounds`, one for distinct zones (`_zone_shares`), and one for chance (`_eased`).
4. Each member comes first in its share of the lists by weight, rounded down or up, or at worst one list off that.
5. A change of the members moves little more data than it must. The tolerance of rule 3 makes that possible.

Partitions choose zones, then hosts within each zone, then nodes on each host, each time by
`dynafast._ext.data.placement.spread`. All numbers are integers or fractions until they are ranked there.

May not: know how members are found, which of them respond, or which nodes serve a partition today.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from math import ceil, floor, isqrt

from xxhash import xxh3_64_intdigest

from dynafast._ext.data.placement import Ranks, arrange, spread
from dynafast._ext.data.ring import Ring, equal_tokens
from dynafast.errors import ConfigError, InvariantViolation
from dynafast.protocol.limits import REPLICAS_MAX_COUNT

_STRETCH = Fraction(106, 100)  # how much a share may grow for the sake of distinct zones
_CHANCE = Fraction(1, 20)  # how much of a zone's share may be left to chance, so that a join moves less data
_LOAD_MAX = Fraction(108, 100)  # the largest load over the fair load, with all tolerances together


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A member, as far as placement needs to know it.

    Attributes:
        id: the node's id, unique among the members.
        weight: the node's capacity, an integer of at least 1; only ratios matter.
        zone: the zone, whose nodes may fail together. A partition's replicas are in distinct zones as far as possible.
        host: the machine that the node runs on. Members with the same label count as one host.
    """

    id: bytes
    weight: int
    zone: str
    host: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The preference lists of all partitions.

    Attributes:
        members: sorted by id.
        ring: one token per partition. Its rows are indexes into `members`, one for every host, the targets first.
        warnings: sentences that say what the weights, zones and hosts did not allow.
    """

    members: tuple[Member, ...]
    ring: Ring
    warnings: tuple[str, ...]


def place(members: Collection[Member], *, partitions: int, replicas: int) -> Placement:
    """Return the preference lists of *partitions* equal partitions with *replicas* targets each.

    With fewer hosts than replicas, every partition has as many targets as there are hosts.

    Args:
        members: in any order, at least one.
        partitions: a power of two in 1..65536.
        replicas: N, in 1..8.

    Raises:
        ConfigError: an argument is out of range, or two members have one id.
        InvariantViolation: there is a bug, and the lists would break the rules of this module.

    Cost: O(partitions * members * log(partitions * members)); 1024 * 16 take some milliseconds.
    """
    ordered = _checked(members, partitions, replicas)
    warnings: list[str] = []
    hosts = _hosts(ordered, warnings)
    targets = min(replicas, len(hosts))
    if targets < replicas:
        counted = "1 host" if len(hosts) == 1 else f"{len(hosts)} hosts"
        warnings.append(f"{counted} for {replicas} replicas: every partition has only {targets}")
    fair = _fair_shares(hosts, targets, warnings)
    shares = _zone_shares(hosts, fair, targets, warnings)
    for last in (False, True):
        # With tolerances, a small member can get fewer replicas than it is due first places. In that case, the second
        # pass computes everything again without tolerances.
        tree = _tree(ordered, hosts, shares, fair, partitions=partitions, exact=last or targets == 1)
        choices = bytearray(partitions * len(ordered))
        _fill(bytes([targets]) * partitions, tree, choices, len(ordered))
        nodes, cells = sorted(_leaves(tree), key=lambda part: part.node), bytes(choices)
        firsts, fair_enough = _firsts(ordered, [node.ranks for node in nodes], cells, off=1 if last else 0)
        if fair_enough:
            break
    host_of, zone_of = _labels(ordered, hosts)
    loads = [float(node.share) for node in nodes]
    rows = arrange(firsts, cells, ranks=[node.ranks for node in nodes], shares=loads, hosts=host_of, zones=zone_of)
    return Placement(members=ordered, ring=Ring(equal_tokens(partitions), rows), warnings=tuple(warnings))


@dataclass(frozen=True, slots=True, kw_only=True)
class _Host:
    label: str
    zone: str
    weight: int
    nodes: tuple[int, ...]  # indexes into the ordered members


@dataclass(frozen=True, slots=True, kw_only=True)
class _Part:
    """A zone, a host or a node: how many replicas it should hold, at least and at most, and its parts."""

    ranks: Ranks
    share: Fraction
    least: int
    most: int
    parts: tuple[_Part, ...] = ()
    node: int = -1


def _checked(members: Collection[Member], partitions: int, replicas: int) -> tuple[Member, ...]:
    if not 1 <= partitions <= 65_536 or partitions & (partitions - 1):
        raise ConfigError(f"partitions must be a power of two in 1..65536, got {partitions}")
    if not 1 <= replicas <= REPLICAS_MAX_COUNT:
        raise ConfigError(f"replicas must be in 1..{REPLICAS_MAX_COUNT}, got {replicas}")
    if not members:
        raise ConfigError("members must not be empty")
    ordered = tuple(sorted(members, key=lambda member: member.id))
    for before, member in zip((None, *ordered), ordered, strict=False):
        if before is not None and before.id == member.id:
            raise ConfigError(f"ids of members must differ, got {member.id.hex()} twice")
        if member.weight < 1:
            raise ConfigError(f"weight of {member.id.hex()} must be at least 1, got {member.weight}")
    return ordered


def _hosts(ordered: Sequence[Member], warnings: list[str]) -> list[_Host]:
    """Return the hosts, sorted by label. A host belongs to the zone of its first node."""
    nodes: dict[str, list[int]] = {}
    for index, member in enumerate(ordered):
        nodes.setdefault(member.host, []).append(index)
    hosts = []
    for label in sorted(nodes):
        of_host = [ordered[index] for index in nodes[label]]
        zones = {member.zone for member in of_host}
        if len(zones) > 1:
            warnings.append(f"host {label} has nodes in zones {', '.join(sorted(zones))}: using {of_host[0].zone}")
        weight = sum(member.weight for member in of_host)
        hosts.append(_Host(label=label, zone=of_host[0].zone, weight=weight, nodes=tuple(nodes[label])))
    return hosts


def _fair_shares(hosts: Sequence[_Host], targets: int, warnings: list[str]) -> list[Fraction]:
    """Return how many replicas per partition each host should hold by its weight.

    That is one at most: a heavier host leaves the rest to the others.
    """
    shares = [Fraction(0)] * len(hosts)
    left, weight = targets, sum(host.weight for host in hosts)
    whole = weight
    for index in sorted(range(len(hosts)), key=lambda i: -hosts[i].weight):
        host = hosts[index]
        shares[index] = min(Fraction(1), Fraction(left * host.weight, weight))
        if targets * host.weight > whole:
            warnings.append(
                f"host {host.label} has {100 * host.weight / whole:.0f} % of the weight, "
                "but can hold only one replica of each partition"
            )
        if shares[index] == 1:
            left -= 1
            weight -= host.weight
    return shares


def _zone_shares(hosts: Sequence[_Host], fair: Sequence[Fraction], targets: int, warnings: list[str]) -> list[Fraction]:
    """Return *fair*, with shares moved from heavy zones to light ones, within limits, so that more zones are distinct.

    A heavy zone has more than one replica per partition by weight, a light one less than one. If nothing can be moved,
    the result is that of `_eased`.
    """
    totals: dict[str, Fraction] = {}
    for host, share in zip(hosts, fair, strict=True):
        totals[host.zone] = totals.get(host.zone, Fraction(0)) + share
    growth = [
        min(Fraction(1), share * _STRETCH) - share if totals[host.zone] < 1 else Fraction(0)
        for host, share in zip(hosts, fair, strict=True)
    ]
    headroom = dict.fromkeys(totals, Fraction(0))
    for host, more in zip(hosts, growth, strict=True):
        headroom[host.zone] += more
    # A host at its limit of one has fewer replicas than its weight asks for, and gives none away. The other hosts of a
    # heavy zone give up to half of theirs.
    spare = dict.fromkeys(totals, Fraction(0))
    for host, share in zip(hosts, fair, strict=True):
        spare[host.zone] += share if share < 1 else 0
    taking = {zone: min(headroom[zone], max(Fraction(0), 1 - totals[zone])) for zone in totals}
    giving = {zone: min(spare[zone] / 2, max(Fraction(0), totals[zone] - 1)) for zone in totals}
    taken, given = sum(taking.values(), Fraction(0)), sum(giving.values(), Fraction(0))
    moved = min(taken, given)
    _warn_of_zones(totals, targets, moved, warnings)
    if not moved:
        return _eased(hosts, fair, totals, targets)
    shares = []
    for host, share, more in zip(hosts, fair, growth, strict=True):
        if giving[host.zone] and share < 1:
            share -= share * giving[host.zone] / spare[host.zone] * moved / given
        elif more:
            share += more * taking[host.zone] / headroom[host.zone] * moved / taken
        shares.append(share)
    return shares


def _eased(
    hosts: Sequence[_Host], shares: Sequence[Fraction], totals: dict[str, Fraction], targets: int
) -> list[Fraction]:
    """Return *shares*, with those of light zones moved a little towards what a random choice would give them.

    A light zone has less than one replica per partition, and a partition takes at most one of its hosts. So the hosts
    of the zone compete for partitions, and the more so the heavier the zone is. A random choice would put the zone into
    ``1 - exp(-rate * total)`` of the partitions. To hold exactly its share instead, all hosts of a growing zone would
    have to take further partitions, besides those that the new host takes. So up to 5 % of the share is left to chance
    (less if the zone has few hosts). A join then moves up to a fifth less data.
    """
    low, high = dict(totals), dict(totals)
    for zone, total in totals.items():
        if total < 1:
            parts = sum(share * share for host, share in zip(hosts, shares, strict=True) if host.zone == zone)
            tolerance = total * (1 - parts / total**2) * _CHANCE
            low[zone] = total - min(tolerance, (1 - total) / 2)
            high[zone] = total + min(tolerance, 1 - total)
    if low == high or targets == 1:  # the only replica is also the first of its list, and first places are exact
        return list(shares)

    def reached(rate: int) -> dict[str, Fraction]:
        by_chance = {zone: 1 - _missed(rate * total) for zone, total in totals.items()}
        return {zone: min(high[zone], max(low[zone], share)) for zone, share in by_chance.items()}

    slow, fast = 0, 64 << 32  # rates in units of 2**-32
    while fast - slow > 1:
        rate = (slow + fast) // 2
        if sum(reached(rate).values()) < targets:
            slow = rate
        else:
            fast = rate
    eased = reached(slow)
    left = targets - sum(eased.values())
    for zone in sorted(eased):
        more = min(left, high[zone] - eased[zone])
        eased[zone] += more
        left -= more
    return [share * eased[host.zone] / totals[host.zone] for host, share in zip(hosts, shares, strict=True)]


def _missed(rate: Fraction) -> Fraction:
    """Return exp(-rate / 2**32), nearly, and the same on every machine. *rate* must be below 2**48."""
    one = 1 << 60
    left = one - floor(rate * (1 << 12))  # 1 - x / 2**16, in units of 2**-60
    for _ in range(16):
        left = left * left >> 60
    return Fraction(left, one)


def _warn_of_zones(totals: dict[str, Fraction], targets: int, moved: Fraction, warnings: list[str]) -> None:
    if len(totals) == 1:
        return  # zones are not in use
    if len(totals) < targets:
        warnings.append(f"{len(totals)} zones for {targets} replicas: some zones hold several replicas of a partition")
    distinct = sum((min(total, Fraction(1)) for total in totals.values()), Fraction(0)) + moved
    if distinct < min(len(totals), targets):
        heavy = max(sorted(totals), key=lambda zone: totals[zone])
        warnings.append(
            f"zone {heavy} has {float(100 * totals[heavy] / targets):.0f} % of the usable weight, so it holds "
            f"several replicas of some partitions; a partition spans {float(distinct):.2f} zones on average"
        )


def _tree(
    ordered: Sequence[Member],
    hosts: Sequence[_Host],
    shares: Sequence[Fraction],
    fair: Sequence[Fraction],
    *,
    partitions: int,
    exact: bool,
) -> list[_Part]:
    """Return the zones, sorted by name, with their hosts and nodes. A zone or host with one part only is that part."""
    zones: dict[str, list[_Part]] = {host.zone: [] for host in sorted(hosts, key=lambda host: host.zone)}
    for host, share, due in zip(hosts, shares, fair, strict=True):
        nodes = []
        for node in host.nodes:
            part = Fraction(ordered[node].weight * partitions, host.weight)
            least, most = _bounds(share * part, partitions, exact=exact)
            most = max(ceil(share * part), min(most, floor(due * part * _LOAD_MAX)))
            ranks = Ranks(xxh3_64_intdigest(ordered[node].id), partitions)
            nodes.append(_Part(ranks=ranks, share=share * part, least=least, most=most, node=node))
        zones[host.zone].append(_group(nodes, partitions, exact=exact))
    return [_group(parts, partitions, exact=exact) for parts in zones.values()]


def _bounds(share: Fraction, partitions: int, *, exact: bool) -> tuple[int, int]:
    """Return the least and the most replicas that a part with this share may hold.

    The tolerance is 0.65 of the scatter of a random choice, so that most members need no correction. It is at least
    3.75 % (two nodes then differ by less than 8 % from what their weights say) and at most 7.5 %. A part whose share is
    between k and k+1 replicas of every partition holds k or k+1 of each. The share rounded down and the share rounded
    up are always within the bounds, so a choice within all bounds always exists.
    """
    scatter = Fraction(isqrt(10_000 * floor(share)), 100)
    slack = max(share * 3 / 80, min(share * 3 / 40, scatter * 13 / 20))
    if exact:
        slack = Fraction(0)
    least = max(min(floor(share), ceil(share - slack)), share // partitions * partitions)
    most = min(max(ceil(share), floor(share + slack)), ceil(share / partitions) * partitions)
    return least, most


def _group(parts: Sequence[_Part], partitions: int, *, exact: bool) -> _Part:
    """Return a group of *parts*.

    For each partition, the group has the rank of the part that would take the group's next replica of that partition.
    """
    if len(parts) == 1:
        return parts[0]
    share = sum((part.share for part in parts), Fraction(0))
    least, most = _bounds(share, partitions, exact=exact)
    free = [part for part in parts if part.share < partitions] or parts[:1]
    place = (share - sum(part.share for part in parts if part.share == partitions)) // partitions
    return _Part(
        ranks=Ranks.joined([part.ranks for part in free], [float(part.share) for part in free], place=place),
        share=share,
        least=max(least, sum(part.least for part in parts)),
        most=min(most, sum(part.most for part in parts)),
        parts=tuple(parts),
    )


def _leaves(parts: Iterable[_Part]) -> Iterator[_Part]:
    for part in parts:
        if part.parts:
            yield from _leaves(part.parts)
        else:
            yield part


def _shifted(column: bytes, by: int) -> bytes:
    return column.translate(bytes((value + by) % 256 for value in range(256)))


def _fill(demand: bytes, parts: Sequence[_Part], cells: bytearray, columns: int) -> None:
    """Choose parts for the replicas of every partition, then recurse into each part. Mark chosen nodes in *cells*.

    Args:
        demand: for each partition, how many replicas *parts* hold together.
        parts: zones, hosts of one zone, or nodes of one host.
        cells: ``partitions * columns`` bytes: a row per partition, a column per member; 1 where a node was chosen.
        columns: the number of members.
    """
    partitions = len(demand)
    turns = [int(part.share // partitions) for part in parts]
    fixed = [turn * partitions for turn in turns]
    chosen = spread(
        _shifted(demand, -sum(turns)),
        ranks=[part.ranks for part in parts],
        shares=[float(part.share - base) for part, base in zip(parts, fixed, strict=True)],
        least=[part.least - base for part, base in zip(parts, fixed, strict=True)],
        most=[part.most - base for part, base in zip(parts, fixed, strict=True)],
    )
    for index, part in enumerate(parts):
        column = _shifted(chosen[index :: len(parts)], turns[index])
        if not part.least <= sum(column) <= part.most:
            raise InvariantViolation(f"{sum(column)} replicas placed, must be in {part.least}..{part.most}")
        if part.parts:
            _fill(column, part.parts, cells, columns)
        else:
            cells[part.node :: columns] = column


def _labels(ordered: Sequence[Member], hosts: Sequence[_Host]) -> tuple[list[int], list[int]]:
    """Return the host of each member and the zone of each member, as small integers."""
    numbers = {zone: number for number, zone in enumerate(sorted({host.zone for host in hosts}))}
    host_of, zone_of = [0] * len(ordered), [0] * len(ordered)
    for number, host in enumerate(hosts):
        for node in host.nodes:
            host_of[node], zone_of[node] = number, numbers[host.zone]
    return host_of, zone_of


def _firsts(ordered: Sequence[Member], ranks: Sequence[Ranks], cells: bytes, *, off: int) -> tuple[bytes, bool]:
    """Choose which target of each partition comes first, by weight. Return ``(firsts, met)``.

    *firsts* has the form of *cells*. *met* is true if every member comes first in its share of the partitions, rounded
    down or up, or is at most *off* away from it.
    """
    count, weight = len(ordered), sum(member.weight for member in ordered)
    partitions = len(cells) // count
    shares = [Fraction(partitions * member.weight, weight) for member in ordered]
    least = [max(0, min(floor(share), ceil(share - off))) for share in shares]
    most = [max(ceil(share), floor(share + off)) for share in shares]
    firsts = spread(
        b"\1" * partitions,
        ranks=ranks,
        shares=[float(share) for share in shares],
        least=least,
        most=most,
        allowed=cells,
    )
    met = all(low <= sum(firsts[i::count]) <= high for i, (low, high) in enumerate(zip(least, most, strict=True)))
    return firsts, met
