"""Scenarios in which a copy could report success, and yet have deleted values or be impossible to restore."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast.copies import mirror
from dynafast.copies.backups.files import MAGIC, file_name
from dynafast.copies.jobs import Job, of_source
from dynafast.copies.listing import sweep
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.protocol import Op
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import KEY, shaped
from dynafast.sim.scenarios.standby import Pair, stalled
from dynafast.sim.workloads.standby import MirrorProcess, mirror_once


def _recopy(pair: Pair, write: Callable[[], Job[object]]) -> None:
    """Delete a mirrored key within a gap, and mirror until the copy is complete. *write* precedes the sweep."""

    def after_a_write(*given: Any) -> Job[None]:
        yield from write()
        yield from sweep(*given)

    pair.write(pair.source, b"old")
    pair.mirror()
    pair.call(pair.source, lambda call: call.delete_many([KEY], {}))
    pair.wait(1)
    pair.open_gap()
    with patch.object(mirror, "sweep", after_a_write):
        process = MirrorProcess(pair.source, pair.target)  # with `once`, it would wait for all logs anyway
        pair.as_soon_as(lambda: "the full copy is complete" in process.said, "the mirror completes its copy")
        process.kill()
    pair.compare()


def key_returns_during_the_sweep(pair: Pair) -> None:
    """A key is deleted within a gap, and written again as the mirror begins to sweep. The deleted value goes."""
    _recopy(pair, partial(of_source, lambda call: call.put(KEY, b"new", overwrite=True)))
    pair.has(pair.target, [b"new"])


@shaped(r=3)
def key_returns_at_one_replica(pair: Pair) -> None:
    """The sweep sees a failed write of a deleted key, which only the slowest log has. The deleted value goes."""

    def write() -> Job[None]:
        yield from ()
        host = pair.source.hosts[0]
        pair.plant(host, KEY, pair.source.time)
        answers = host.node.runner._handlers
        answers[Op.FEED] = partial(pair.world.after, SECOND, answers[Op.FEED])

    _recopy(pair, write)
    pair.has(pair.target, [b"stray"])


@contextmanager
def _hinted_delete(pair: Pair) -> Iterator[None]:
    """Delete a key while its replicas are down. They are back within the block, but get their hints only after it."""
    holders, fallback = pair.holders(KEY), pair.others(KEY)[0]
    seen = pair.put(holders[0], KEY, b"value", w=3)
    pair.take_down(*holders)
    pair.put(fallback, KEY, None, seen)
    with stalled(HintedHandoff, "_continue"):
        pair.restart(*holders)
        yield


@shaped(nodes=5)
def backup_before_a_handoff(vault: Vault) -> None:
    """Only fallbacks have a delete when a full backup begins. It waits for the handoff, so the key stays deleted."""
    with ExitStack() as handoff:
        handoff.enter_context(_hinted_delete(vault))
        vault.world.after(5 * SECOND, handoff.close)
        vault.expect(not vault.backup().summary.pending_hints, "the backup is complete")
    vault.restore()
    vault.compare()


@shaped(nodes=5)
def copies_while_a_handoff_is_stuck(vault: Vault) -> None:
    """Hints are not delivered. A mirror with ``--once`` fails, and each backup says what it may lack until they are."""
    warnings: list[str] = []
    with _hinted_delete(vault):
        for _ in range(2):
            vault.expect(vault.backup(warn=warnings.append).summary.pending_hints, "the backup records the hints")
        vault.expect("hint" in str(mirror_once(vault.source, vault.target).error), "the mirror fails")
    vault.wait(3)
    saved = vault.backup(warn=warnings.append)
    vault.expect(saved.reason is None and not saved.summary.pending_hints, "an increment completes the chain")
    vault.expect(len(warnings) == 2, f"only the first two runs warn: {warnings}")
    vault.promote()
    vault.restore()
    vault.compare()


@shaped(nodes=5)
def backup_while_a_fallback_is_down(vault: Vault) -> None:
    """A node that may have hints is down. A full backup does not wait for it, and names it in a warning."""
    warnings: list[str] = []
    vault.take_down(down := vault.hosts[4])
    vault.fill(20)
    began = vault.world.now
    vault.backup(warn=warnings.append)
    vault.expect(vault.world.now < began + 8 * SECOND, "hints for a node that is down hold up nothing")
    vault.expect(f"since {down.name} cannot be asked" in " ".join(warnings), f"the run warns: {warnings}")


def backup_after_corruption(vault: Vault) -> None:
    """A restore finds that the full backup is corrupt. The next backup does not depend on it."""
    vault.fill(5)
    vault.backup()
    files = vault.operator.repository.files
    corrupt = bytearray(files[file_name(1)])
    corrupt[len(MAGIC)] ^= 1
    files[file_name(1)] = bytes(corrupt)
    error = vault.operator.start_restore(vault.target).wait("story").error
    vault.expect("corrupt" in str(error), f"the restore fails: {error}")
    vault.backup()
    vault.restore()
