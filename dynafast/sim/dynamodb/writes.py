"""Simulated requests that change something. They are resent as by an SDK, and report their answer to the history."""

from abc import ABC, abstractmethod
from functools import partial

from dynafast.dynamodb.errors import (
    ApiError,
    ConditionalCheckFailed,
    ResourceInUse,
    ResourceNotFound,
    TransactionCanceled,
)
from dynafast.dynamodb.items import storage, transactions
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.steps import Context, Operation
from dynafast.dynamodb.tables.schema import Sized
from dynafast.sim.checks import excuses
from dynafast.sim.checks.orders import Event
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.history import DOOMED, GONE, ITEMS, Group, Values, exists, has, is_gone
from dynafast.sim.dynamodb.workload import Made, Workload

# By item: "append", "delete", "toggle" creates or deletes, "create" needs an absent item, "require" a present one.
Actions = dict[int, str]


class Resendable(ABC):
    """A request with all its copies. Calling it sends one. Its user listens only to the latest, and to one answer."""

    def __init__(self, group: Group, text: str) -> None:
        self.group = group
        self.id = str(group.now())
        self._text = text
        self._events: list[Event] = []  # the request itself, then what its copies may have done to deleted tables
        self._copies = 0
        self._answered = False

    def __call__(self, context: Context) -> Operation[None]:
        """Send a copy. Raises the errors after which an SDK resends."""
        context.request_id, context.arrived = self.id, context.monotonic()
        if not self._events:
            self._events.append(self.group.begin(f"{self.id}: {self._text}", self._effect))
        elif not self._answered:
            self._unheard()
        self._copies += 1
        return self._copy(context, self._copies)

    def abandon(self) -> None:
        """Stop listening to the copies that were sent."""
        self._copies += 1

    def _copy(self, context: Context, number: int) -> Operation[None]:
        try:
            told: object = yield from self._send(context)
        except (ConditionalCheckFailed, TransactionCanceled, ResourceInUse, ResourceNotFound) as error:
            told = error
        if number != self._copies or self._answered:
            return
        self._answered, event = True, self._events[0]
        if isinstance(told, ApiError):
            self.group.events.remove(event)  # no copy may take effect, now or later
            self._refused(told, event.began)
        else:
            event.text += f" after {told}"
            self._applied(told)
        for event in self._events:
            event.ended = self.group.now()

    @abstractmethod
    def _send(self, context: Context) -> Operation[object]:
        """Perform the request."""

    @abstractmethod
    def _effect(self, values: Values) -> Values | None:
        """See `Effect`."""

    @abstractmethod
    def _refused(self, error: ApiError, began: int) -> None:
        """Report what a refusal claims."""

    def _applied(self, told: object) -> None:  # noqa: B027 - optional
        """Note what a success claims."""

    def _unheard(self) -> None:  # noqa: B027 - optional
        """Note that the outcome of a copy stays unknown."""


class Alter(Resendable):
    """CreateTable or DeleteTable, for the table of a volatile group."""

    def __init__(self, group: Group, *, create: bool) -> None:
        super().__init__(group, "create table" if create else "delete table")
        self._create = create

    def _send(self, context: Context) -> Operation[None]:
        if self._create:
            yield from tables.create_table(context, workload.definition(self.group.table))
        else:
            yield from tables.delete_table(context, {"TableName": self.group.table})

    def _effect(self, values: Values) -> Values | None:
        return (*[""] * len(ITEMS), "" if self._create else GONE) if is_gone(values) == self._create else None

    def _refused(self, error: ApiError, began: int) -> None:
        self.group.observed(began, f"{self.id}: {error.code}", exists if self._create else is_gone)


def _after(action: str, old: str, id: str) -> str | None:
    """Return the value of an item after an action; None: its condition fails."""
    if action == "require":
        return old or None
    if action == "create" and old:
        return None
    return "" if action == "delete" or (action == "toggle" and old) else f"{old}{id},"


class ItemWrite(Resendable):
    """A write of one item, or a transaction on several."""

    def __init__(self, load: Workload, group: Group, actions: Actions) -> None:
        super().__init__(group, f"write {actions}")
        self._load, self._actions = load, actions
        self._old: dict[int, str] = {}  # what the response says that the items had before

    def _send(self, context: Context) -> Operation[dict[int, str]]:
        table = yield from workload.table_of(self.group, context)
        actions = [
            transactions.Action(table, workload.key_of(self.group, item), partial(self._decide, item))
            for item in self._actions
        ]
        value_of = workload.value_of
        if len(actions) > 1:
            outcome = yield from transactions.write(context, actions, token=self.id, fingerprint=b"")
            return {item: value_of(old) for item, (old, _) in zip(self._actions, outcome or (), strict=False)}
        _, key, decide = actions[0]
        response = yield from storage.change(context, table, key, lambda old: (decide(old), {"old": value_of(old)}))
        return dict.fromkeys(self._actions, str(response["old"]))

    def _decide(self, item: int, old: Sized | None) -> Sized | None:
        value = _after(self._actions[item], workload.value_of(old), self.id)
        if value is None:
            raise ConditionalCheckFailed
        return self._load.item(self.group, item, value)

    def _changed(self, values: Values) -> Values | None:
        new = [
            _after(self._actions[item], values[item], self.id) if item in self._actions else values[item]
            for item in ITEMS
        ]
        return None if None in new or is_gone(values) else tuple(self.group.reduced(str(value)) for value in new)

    def _effect(self, values: Values) -> Values | None:
        new = self._changed(values)
        return None if new is None or not has(self._old, values) else (*new, values[-1])

    def _applied(self, told: object) -> None:
        assert isinstance(told, dict)
        self._old = told
        self.group.note_shown(told.values())
        self._load.acknowledged.add(self.id)
        for item, action in () if self.group.volatile else self._actions.items():
            old = told.get(item)
            appends = action in ("append", "create") or (action == "toggle" and old == "")
            if appends or (old and action != "require"):
                times = self._events[0].began, self.group.now()
                self._load.made.append(Made(self.group.name, item, self.id, None if appends else old, *times))

    def _refused(self, error: ApiError, began: int) -> None:
        def fails(item: int, values: Values) -> bool:
            return exists(values) and _after(self._actions[item], values[item], self.id) is None

        if isinstance(error, ResourceNotFound):
            self._unheard()
            self.group.observed(began, f"{self.id}: no table", is_gone)
            return
        reasons = error.fields.get("CancellationReasons") or [error.reason()]
        for item, reason in zip(self._actions, reasons, strict=True):
            if reason["Code"] == "ConditionalCheckFailed":
                self.group.observed(began, f"{self.id}: {self._actions[item]} {item} fails", partial(fails, item))

    def _unheard(self) -> None:
        """A table takes its receipts along. So a copy may count by itself, in a table that is deleted afterwards."""

        def doom(values: Values) -> Values | None:
            new = self._changed(values)
            return None if new is None else (*new, DOOMED)

        if excuses.granted(excuses.for_extra_copy(table_is_deleted=self.group.volatile)):
            began = self._events[0].began
            self._events.append(Event(f"{self.id}: a copy", doom, began, optional=True, alike=self))
            self.group.events.append(self._events[-1])
