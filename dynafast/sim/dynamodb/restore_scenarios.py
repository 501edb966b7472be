"""Scenarios for restores of tables, and for a janitor that meets what no gateway has written.

Those with a `Vault` or a `Pair` run the shipped restore and promotion on simulated clusters.
"""

from collections.abc import Callable
from functools import partial
from typing import Any
from unittest.mock import patch

from dynafast.copies import promotion
from dynafast.copies.jobs import Job, sleep
from dynafast.copies.operations import new_context, perform
from dynafast.copies.pipeline import Meter
from dynafast.copies.sources import StateSource
from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.items import locks, queries, storage
from dynafast.dynamodb.memory import sequential
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.restore import Mode
from dynafast.dynamodb.steps import Address, Context, Operation, Step, Write, interpret
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb import restores, workload
from dynafast.sim.dynamodb.restores import COPY, Backup
from dynafast.sim.dynamodb.scenarios import BOTH, Script, _Running
from dynafast.sim.dynamodb.workload import TABLE
from dynafast.sim.run import Simulation
from dynafast.sim.scenarios.backup import Vault
from dynafast.sim.scenarios.cluster import shaped
from dynafast.sim.scenarios.standby import Pair
from dynafast.sim.workloads.programs import JobProcess
from dynafast.sim.workloads.standby import second_cluster

LIFE_COUNT = 14  # steps of a gateway that is restarted all the time


def _exported(script: Script) -> Backup:
    """Make the table `COPY`, with two items, and return its export."""
    first, second = Backup(workload.TABLE), Backup(COPY)
    script.do(script.write(BOTH), partial(first.export, [script.group]), partial(first.restore, Mode.FILL))
    script.do(partial(second.export, []))
    return second


def _write_back(script: Script, rows: list[tuple[Address, bytes]]) -> None:
    """Store rows as they are, as `Client.apply_states` does."""
    for address, value in rows:
        script.memory.perform(Write(address, value, None))


def restore_during_a_purge(script: Script) -> None:
    """A table is deleted, and restored while the janitor that purges it is stalled."""
    backup = _exported(script)
    script.do(restores.drop)
    with script.stalled(janitor.purge):
        script.do(partial(backup.restore, Mode.FILL), elsewhere=True)
    script.memory.advance(2 * janitor.STRAGGLERS_S)
    script.do(janitor.purge, backup.check)


def restore_of_a_deleted_index(script: Script) -> None:
    """An index is deleted and an item is added. The first restore dies, and the second one must fill the index."""
    backup = _exported(script)
    script.do(restores.delete_first_index, restores.put_extra)
    script.begin(partial(backup.restore, Mode.RESET), elsewhere=True)
    script.do(partial(backup.restore, Mode.RESET), backup.check, janitor.purge, backup.check, elsewhere=True)


def backfill_during_a_restore(script: Script) -> None:
    """An index is added and filled while the restore of its table is stalled."""
    backup = _exported(script)
    script.do(restores.drop, restores.create)
    with script.stalled(partial(backup.restore, Mode.FILL)):
        script.do(restores.add_late_index, janitor.rewrite, elsewhere=True)
    script.do(partial(backup.check, reset=False), elsewhere=True)


def deletion_during_a_restore(script: Script) -> None:
    """The table is deleted while its restore is stalled. If that takes any further step, it must fail."""
    backup, deleted, late = _exported(script), False, False

    def note(step: Step) -> Operation[Any]:
        nonlocal late
        late = deleted
        return (yield step)

    def restore(context: Context) -> Operation[None]:
        yield from interpret(sequential(backup.restore(Mode.FILL, context)), note)
        if late and not script.memory.run(catalog.read(COPY)).table:
            raise ViolationError("restored", "a restore has succeeded after its table was deleted")

    with script.stalled(restore, elsewhere=True):
        script.do(restores.drop)
        deleted = True


def export_during_a_transaction(script: Script) -> None:
    """An export reads the items of a transaction whose gateway has died."""
    script.do(script.write(BOTH))
    script.begin(script.write(BOTH))
    backup = Backup(workload.TABLE)
    script.do(script.get(0), script.get(1), partial(backup.export, [script.group]), script.get(0), script.get(1))
    script.do(partial(backup.restore, Mode.FILL), backup.check)


def keys_written_back_during_a_purge(script: Script) -> None:
    """While the purge of a table is stalled, another program writes all its keys back, the catalog's first."""
    backup = _exported(script)
    rows = [row for row in script.memory.contents().items() if (row[0].key or row[0].name).startswith(COPY.encode())]
    script.do(restores.drop)
    with script.stalled(janitor.purge):
        _write_back(script, rows)
    script.do(backup.check, elsewhere=True)


def epoch_written_back(script: Script) -> None:
    """Another program writes an old catalog record back, so that the next index gets an epoch that items have."""
    backup = _exported(script)
    script.do(restores.add_late_index, janitor.rewrite)
    _write_back(script, backup.rows[:1])
    script.do(restores.add_late_index, janitor.rewrite, partial(backup.check, reset=False), elsewhere=True)


def short_lived_janitors(script: Script) -> None:
    """Every step takes a second, and no gateway lives for as long as a sweep takes."""
    _exported(script)
    for _ in range(4 * LIFE_COUNT):
        sweep = _Running(script.memory, janitor.sweep_if_due, elsewhere=True)
        for _ in range(LIFE_COUNT):
            sweep.step()
            script.memory.advance(1.0)
        if script.memory.contents().get(janitor.SWEEP) == janitor.SWEPT:
            return
    raise ViolationError("swept", "no sweep has ended")


def forged_record(script: Script) -> None:
    """The record of one name lists the items of another table as deleted."""
    script.do(script.write(BOTH))
    entry = f'{{"spaces":[["{script.table(workload.TABLE).space.prefix}",2]],"registers":null,"purged":null}}'
    _write_back(script, [(Address(catalog.KEY, b"forged"), catalog.FORMAT + f"[null,[{entry}]]".encode())])
    script.do(janitor.purge)


def forged_register(script: Script) -> None:
    """A register in another table claims that a stalled transaction has committed."""
    script.do(restores.create, script.write(BOTH))
    script.begin(script.write(BOTH))
    for address, value in script.memory.contents().items():
        if value.startswith(envelope.LOCK) and isinstance(lock := envelope.decode(value), envelope.Lock):
            register = locks.Register(lock.attempt, "", 0.0, committed=True, locked=(address,))
            at = script.table(COPY).registers.address(address.name)
            script.memory.perform(register.store(at, 0))
            script.do(script.get(0), script.get(1), partial(locks.finish, address=at, register=register, version=0))
            break
    script.do(script.get(0), script.get(1))


def _run(site: Simulation, job: Job[Any]) -> Any:
    process = JobProcess(job, site, site).wait("story")
    if process.error is not None:
        raise process.error
    return process.result


def _do(site: Simulation, request: Callable[[Context], Operation[Any]]) -> Any:
    def job() -> Job[Any]:
        return (yield from perform(request((yield from new_context()))))

    return _run(site, job())


def _put(color: str, context: Context, *, ttl_s: int = 86_400) -> Operation[None]:
    until = str(int(context.time()) + ttl_s)
    item = {"group": {"S": "g"}, "item": {"N": "0"}, "color": {"S": color}, "until": {"N": until}}
    yield from storage.change(context, (yield from workload.loaded(context)), item, lambda _: (Sized(item, 1), {}))


def _colors(context: Context) -> Operation[list[str]]:
    page = yield from queries.scan(context, (yield from workload.loaded(context)), None)
    return [item.attributes["color"]["S"] for item in page.items]


def _change_after_a_backup(vault: Vault, *, ttl_s: int) -> None:
    """Restore a table with one item, and then change that."""
    _do(vault.source, workload.create_table)
    _do(vault.source, partial(_put, "saved", ttl_s=ttl_s))
    vault.backup()
    vault.restore()
    vault.expect(_do(vault.target, _colors) == ["saved"], "the item is restored")
    _do(vault.target, partial(_put, "live"))


def prefix_ends_behind_a_table_name(vault: Vault) -> None:
    """The keys of a table begin with its name and a slash. An exact restore of that prefix leaves the table alone."""
    _change_after_a_backup(vault, ttl_s=86_400)
    vault.restore(prefix=f"{TABLE}/".encode(), exact=True)
    vault.expect(_do(vault.target, _colors) == ["live"], "the table is left alone")


def saved_item_has_expired(vault: Vault) -> None:
    """An item expires after its backup. Only an exact restore deletes the live one."""
    _change_after_a_backup(vault, ttl_s=10)
    vault.wait(11)
    vault.restore(overwrite=True)
    vault.expect(_do(vault.target, _colors) == ["live"], "the live item stays")
    vault.restore(exact=True)
    vault.expect(_do(vault.target, _colors) == [], "an exact restore deletes it")


def backup_meets_a_new_table(vault: Vault) -> None:
    """A backup has an item of a table, but has read the catalog before the table was in it. It restores without it."""

    def forget(_context: Context) -> Operation[None]:
        yield Write(Address(catalog.KEY, TABLE.encode()), None, None)

    for request in (workload.create_table, partial(_put, "new"), forget):
        _do(vault.source, request)
    vault.backup()
    warnings: list[str] = []
    vault.expect(not vault.restore(warn=warnings.append).tables, "no table is restored")
    vault.expect(TABLE in " ".join(warnings), f"a warning names the table: {warnings}")


def _back_up_around(vault: Vault, request: Callable[[Context], Operation[Any]]) -> None:
    """Make a backup, whose scan has passed the catalog when a request is served."""
    read = StateSource.read
    scanned: list[StateSource] = []

    def pausing(source: StateSource) -> Job[Any]:
        if (page := (yield from read(source))) is None:
            scanned.append(source)
            yield from sleep(20)
        return page

    with patch.object(StateSource, "read", pausing):
        process = vault.operator.start_backup()
        vault.until(lambda: scanned, "the backup has read the catalog")
        _do(vault.source, request)
        process.wait("backups-work")


@shaped(feed=None)
def tables_change_during_backups(vault: Vault) -> None:
    """A table is created during one backup, and deleted during the next. Only the first restores it."""
    _back_up_around(vault, workload.create_table)
    _back_up_around(vault, lambda context: tables.delete_table(context, {"TableName": TABLE}))
    vault.expect(not vault.restore().tables, "the deleted table, which may lack items, is not restored")
    vault.expect(vault.restore(to=1, overwrite=True).tables, "the new table is restored")


def promotion_without_a_feed(pair: Pair) -> None:
    """A table with a stream is mirrored into a cluster without the feed. The promotion ends the stream, and says so."""
    stream = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}}
    _do(pair.source, lambda context: tables.create_table(context, workload.definition(TABLE) | stream))
    pair.target, warnings = second_cluster(pair.source, "plain"), list[str]()
    pair.mirror()
    _run(pair.target, promotion.promote(Meter(), warnings.append, accept_loss=False))
    pair.expect(_do(pair.target, workload.loaded).stream is None, "the table has no stream")
    pair.expect("--feed" in " ".join(warnings), f"a warning names the feed: {warnings}")
