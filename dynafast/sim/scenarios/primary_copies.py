"""Scenarios in which a copy reads the primary region, while another region has writes that have not arrived there."""

from dynafast.core.copies.standby import Standby
from dynafast.errors import IncompleteError
from dynafast.protocol.standby import ClusterRole
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import KEY, shaped
from dynafast.sim.scenarios.standby import Pair
from dynafast.sim.workloads.standby import MirrorProcess

EAST, WEST = 0, 1

with_primary = shaped(nodes=6, partitions=4, regions=2, primary="east", distance_ms=40)


def _west(pair: Pair) -> list[Host]:
    return [host for host in pair.source.hosts if host.region == WEST]


def _write_in_a_cut(pair: Pair, value: bytes) -> None:
    """Cut the west off, and write there before anybody has noticed."""
    pair.part(_west(pair))
    pair.put(_west(pair)[0], KEY, value, overwrite=True)


def _role(pair: Pair) -> ClusterRole:
    return pair.target.hosts[0].node.runner.component(Standby).role


@with_primary
def backup_before_a_far_write_arrives(vault: Vault) -> None:
    """A write of the west takes two seconds to reach the primary. A backup that begins meanwhile has it."""
    _write_in_a_cut(vault, b"paid")
    vault.world.after(2 * SECOND, vault.unite)
    vault.expect(vault.backup(region=EAST).failure is None, "the backup is complete")
    vault.restore()
    vault.has(vault.target, [b"paid"])


@shaped(nodes=8, partitions=4, regions=2, primary="east", distance_ms=40)
def backup_while_a_region_is_cut_off(vault: Vault) -> None:
    """The backup is made within seconds. It is incomplete, and claims no write that the west has kept.

    Each region has a host to spare. That of the west is no fallback of the primary, so nobody misses its hints.
    """
    vault.wait(5)
    _write_in_a_cut(vault, b"paid")
    cut_ns = vault.world.now
    vault.wait(20)
    began_ns = vault.world.now
    saved = vault.backup(region=EAST)
    vault.expect(vault.world.now < began_ns + 5 * SECOND, "the backup does not wait for the west")
    vault.expect(len(saved.gaps) == 1 and "region west is cut off" in saved.gaps[0], "only the west is missing")
    vault.expect((saved.summary.lag_ms or 0) / 1000 >= (began_ns - cut_ns) / SECOND, "the backup records the lag")


@with_primary
def mirror_while_a_region_is_cut_off(pair: Pair) -> None:
    """The west has a write that the primary lacks. Until that arrives, the standby does not claim to have it."""
    _write_in_a_cut(pair, b"first")
    pair.wait(10)
    error = MirrorProcess(pair.source, pair.target, once=True, region=EAST).wait("standby-catches-up").error
    pair.expect(isinstance(error, IncompleteError), f"the mirror says that it has not caught up: {error}")
    pair.expect(not _role(pair).complete, "a promotion would have to accept a loss")
    pair.unite()
    MirrorProcess(pair.source, pair.target, region=EAST)
    pair.until(lambda: _role(pair).complete, "the full copy ends", 60 * SECOND)
    pair.has(pair.target, [b"first"])

    _write_in_a_cut(pair, b"second")
    written = pair.target.time
    pair.wait(10)
    pair.expect(_role(pair).synced < written, "the standby's lag includes that of the source")
    pair.unite()
    pair.until(lambda: _role(pair).synced > written, "the lag passes the write", 60 * SECOND)
    pair.has(pair.target, [b"second"])
