"""Computes which nodes should serve each partition: a pure function from the members to the preference lists.

All nodes that know the same members compute the same lists, in whatever order they heard of them. So there is no
leader, and nothing to agree on. Source: Dynamo (SOSP 2007), section 6.2, strategy 3 (equal partitions).

`place` keeps these rules; an earlier rule takes precedence over a later one:

1. The first N nodes of a list are on distinct hosts.
2. A zone has at most ceil(N / zones) of them. If the others have too few hosts for that, it has as few as possible.
3. Within these limits, each member holds its share of the replicas by weight, at most 8 % more. The tolerance has two
   parts: that of `_bounds`, and one for chance (`_eased`).
4. Each member comes first in its share of the lists by weight, rounded down or up, or at worst one list off that.
5. A change of the members moves little more data than it must. The tolerance of rule 3 makes that possible.

For example, three zones have 2, 1 and 1 equal hosts, and N is 3. Each zone holds one replica of every partition. So the
hosts of the first zone hold half of the data each, and the other two hold all of it.

Partitions choose zones, then hosts within each zone, then nodes on each host, each time by
`dynafast._ext.data.placement.spread`. All numbers are integers or fractions until they are ranked there.

May not: know how members are found, which of them respond, or which nodes serve a partition today.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from math import ceil, floor, isqrt

from xxhash import xxh3_64_intdigest

from dynafast._ext.data.placement import Ranks, arrange, spread
from dynafast._ext.data.ring import Ring, equal_tokens
from dynafast.core.cluster.placement_0_6 import stretched
from dynafast.errors import ConfigError, InvariantViolation
from dynafast.protocol.limits import REPLICAS_MAX_COUNT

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
        is_beside_0_6: whether any member of its cluster runs release 0.6.0, whose placement lacks rule 2.
    """

    id: bytes
    weight: int
    zone: str
    host: str
    is_beside_0_6: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Placement:
    """The preference lists of all partitions.

    Attributes:
        members: sorted by id.
        ring: one token per partition. Its rows are indexes into `members`, one for every host, the targets first.
        warnings: sentences that say what the weights, zones and hosts did not allow.
        notes: sentences that name the hosts which hold all the data for the sake of their zone.
    """

    members: tuple[Member, ...]
    ring: Ring
    warnings: tuple[str, ...]
    notes: tuple[str, ...]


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
    warnings += _heavy_hosts(hosts, targets)
    is_beside_0_6 = any(member.is_beside_0_6 for member in ordered)
    if is_beside_0_6:
        fair = _host_shares(hosts, targets)
        shares = stretched([host.zone for host in hosts], fair) or _eased(hosts, fair, targets)
    else:
        fair = _fair_shares(hosts, targets)
        shares = _eased(hosts, fair, targets)
    warnings += _heavy_zones(hosts, shares, targets, is_beside_0_6=is_beside_0_6)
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
    ring = Ring(equal_tokens(partitions), rows)
    return Placement(members=ordered, ring=ring, warnings=tuple(warnings), notes=_full_hosts(hosts, shares, targets))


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


def _zone_limit(hosts: Sequence[_Host], targets: int) -> int:
    """Return how many replicas of a partition one zone may hold: the lowest number that leaves each of them a host."""
    sizes = Counter(host.zone for host in hosts).values()
    return next(limit for limit in range(1, targets + 1) if sum(min(limit, size) for size in sizes) >= targets)


def _fair_shares(hosts: Sequence[_Host], targets: int) -> list[Fraction]:
    """Return how many replicas per partition each host should hold.

    The shares follow the weights. A zone that would exceed its limit gets just that, and leaves the rest to the others.
    """
    limit = _zone_limit(hosts, targets)
    shares: dict[_Host, Fraction] = {}
    free = list(hosts)
    left = targets
    while True:
        by_weight = _host_shares(free, left)
        heavy = [zone for zone, total in _zone_totals(free, by_weight).items() if total > limit]
        if not heavy:
            shares.update(zip(free, by_weight, strict=True))
            return [shares[host] for host in hosts]
        for zone in heavy:
            of_zone = [host for host in free if host.zone == zone]
            shares.update(zip(of_zone, _host_shares(of_zone, limit), strict=True))
        free = [host for host in free if host.zone not in heavy]
        left -= limit * len(heavy)


def _host_shares(hosts: Sequence[_Host], replicas: int) -> list[Fraction]:
    """Divide so many *replicas* per partition among *hosts* by their weights.

    A host gets one at most: a heavier host leaves the rest to the others.
    """
    shares = [Fraction(0)] * len(hosts)
    left = replicas
    weight = sum(host.weight for host in hosts)
    for index in sorted(range(len(hosts)), key=lambda i: -hosts[i].weight):
        host = hosts[index]
        shares[index] = min(Fraction(1), Fraction(left * host.weight, weight))
        if shares[index] == 1:
            left -= 1
            weight -= host.weight
    return shares


def _zone_totals(hosts: Sequence[_Host], shares: Sequence[Fraction]) -> dict[str, Fraction]:
    totals: dict[str, Fraction] = {}
    for host, share in zip(hosts, shares, strict=True):
        totals[host.zone] = totals.get(host.zone, Fraction(0)) + share
    return totals


def _eased(hosts: Sequence[_Host], shares: Sequence[Fraction], targets: int) -> list[Fraction]:
    """Return *shares*, with those of light zones moved a little towards what a random choice would give them.

    A light zone has less than one replica per partition, and a partition takes at most one of its hosts. So the hosts
    of the zone compete for partitions, and the more so the heavier the zone is. A random choice would put the zone into
    ``1 - exp(-rate * total)`` of the partitions. To hold exactly its share instead, all hosts of a growing zone would
    have to take further partitions, besides those that the new host takes. So up to 5 % of the share is left to chance
    (less if the zone has few hosts). A join then moves up to a fifth less data.
    """
    totals = _zone_totals(hosts, shares)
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


def _heavy_hosts(hosts: Sequence[_Host], targets: int) -> Iterator[str]:
    """Yield a warning for each host whose weight asks for more than one replica per partition."""
    whole = sum(host.weight for host in hosts)
    for host in sorted(hosts, key=lambda host: -host.weight):
        if targets * host.weight > whole:
            yield (
                f"host {host.label} has {100 * host.weight / whole:.0f} % of the weight, "
                "but can hold only one replica of each partition"
            )


def _heavy_zones(
    hosts: Sequence[_Host], shares: Sequence[Fraction], targets: int, *, is_beside_0_6: bool
) -> Iterator[str]:
    """Yield a warning if one of several zones holds so many replicas that the others are no majority."""
    totals = _zone_totals(hosts, shares)
    heaviest = max(sorted(totals), key=lambda zone: totals[zone])
    held = ceil(totals[heaviest])
    if len(totals) == 1 or held == 1 or 2 * held < targets:
        return
    is_temporary = is_beside_0_6 and held > _zone_limit(hosts, targets)
    rest = "as long as any member runs release 0.6.0" if is_temporary else "so its loss leaves them no majority"
    yield f"zone {heaviest} holds {held} of the {targets} replicas of some partitions, {rest}"


def _full_hosts(hosts: Sequence[_Host], shares: Sequence[Fraction], targets: int) -> tuple[str, ...]:
    """Return a note for each zone whose hosts all hold every partition, although there are more hosts than replicas."""
    notes = []
    for zone, total in sorted(_zone_totals(hosts, shares).items()):
        labels = [host.label for host in hosts if host.zone == zone]
        if total == len(labels) and len(hosts) > targets:
            holders = f"host {labels[0]} holds" if total == 1 else f"hosts {', '.join(labels)} each hold"
            notes.append(f"{holders} all the data, since zone {zone} has no other host")
    return tuple(notes)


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
