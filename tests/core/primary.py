"""Clusters that began without regions, and have gained one."""

import itertools

from dynafast._ext.data.atomic import register_of
from dynafast.protocol import ATOMIC_PREFIX, Op, Status
from tests.core.harness import Cluster, Pipe
from tests.core.members import ask
from tests.core.stories import okey

_ids = itertools.count(1)


def running(cluster):
    return [member for member in cluster.members if member.up]


def is_at_rest(cluster):
    """Whether all running members know the same entries, and every seat is served by one of its targets."""
    states = [member.node.cluster for member in running(cluster)]
    if len({state.membership.hash for state in states}) > 1:
        return False
    groups = [group for partition in range(cluster.facts.partitions) for group in states[0].seat_groups(partition)]
    is_seated = all(len(group.owners) == len(group.seats) and {*group.owners} == {*group.targets} for group in groups)
    return is_seated and all(state.own.status is Status.UP and state.is_current for state in states)


def rest(cluster):
    cluster.run_until(lambda: is_at_rest(cluster), limit_ms=60_000)


def add_region(cluster, name, first=None):
    assert ask(cluster, 0, Op.ADD_REGION, name, first, False)[0] == Op.OK
    rest(cluster)


def open_region(cluster, name, count=3):
    members = []
    for number in range(count):
        members.append(cluster.add(f"{name}{number}", zone=name))
        rest(cluster)
    return members


def grown(in_eu=3, in_us=3):
    """Return a cluster, the members of its primary region, and those of the second."""
    cluster = Cluster(in_eu, partitions=4)
    eu = cluster.members[:]
    add_region(cluster, "us", "eu")
    return cluster, eu, open_region(cluster, "us", in_us)


def client_of(member):
    pipe = Pipe(member)
    assert pipe.hello()[0] == Op.HELLO
    return pipe


def increment(member, key=b"key"):
    """Return the new number, or the code of the error."""
    response = client_of(member).ask(Op.CHANGE, key, "add", 1, next(_ids).to_bytes(16, "big"), {})
    return response[2][0] if response[0] == Op.OK else response[2]


def copy_at(member, key=b"key"):
    """Return the value that a member has stored for an atomic key."""
    record = member.node.cluster.replica.read(okey(ATOMIC_PREFIX + key))
    return None if record is None else register_of(record).value


def voters_of(member):
    """Return the names of the nodes that have a voting seat of any partition."""
    return {peer.name for holders in member.node.cluster.voters.holders for peer in holders}
