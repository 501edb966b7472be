"""The call that writes keys with the versions that they had in an export."""

from collections.abc import Generator, Iterable, Iterator, Sequence
from typing import Any

from dynafast._ext.client.arguments import as_bytes, check_value
from dynafast._ext.keys import split_item
from dynafast.client.calls.apply import ApplyCalls, State
from dynafast.client.calls.atomic import AtomicCalls, is_wrong_type
from dynafast.client.calls.base import Step
from dynafast.client.calls.items import JANITOR_ITEMS
from dynafast.client.results import Restored, Version
from dynafast.errors import BadRequestError, DynafastError
from dynafast.protocol import ATOMIC_PREFIX, COLLECTION_PREFIX, IF_MISSING
from dynafast.protocol.tables import is_stored_by_gateways

type _Saved = Sequence[tuple[bytes, Sequence[Version]]]
type _Outcomes = dict[bytes, Restored | DynafastError]

_OF_A_TABLE = "the key is a part of a DynamoDB table: copy tables with dynafast import or dynafast restore"


class RestoreCalls(ApplyCalls, AtomicCalls):
    """The import of one batch of keys."""

    __slots__ = ()

    def restore_many(
        self, items: _Saved, *, origin: bytes | None, replace: bool
    ) -> Generator[Step, Any, list[tuple[bytes, Restored | DynafastError]]]:
        """Write several keys with the versions that they once had; see `Client.restore_many`."""
        refused: dict[bytes, DynafastError] = {}
        try:
            writer = yield from self.new_writer(None if replace else IF_MISSING)
            if origin == self._core.cluster and not replace:
                outcomes = yield from self._find_deleted([key for key, _ in items])
                return [(key, outcomes[key]) for key, _ in items]
            states = {key: exported_state(key, self._unexpired(versions)) for key, versions in items}
            live = list(_writable(states.values(), refused))
            writer.refused = refused
            kept = yield from self.apply_states(live, timeout=self._core.timeout_s, writer=writer)
        except DynafastError as error:
            return [(key, error) for key, _ in items]
        stored: _Outcomes = {state.stored_key: "written" for state in live if state.stored_key not in kept}
        stored |= refused
        return [(key, stored.get(states[key].stored_key, "left")) for key, _ in items]

    def _unexpired(self, versions: Sequence[Version]) -> list[Version]:
        now = self._core.time
        return [one._replace(value=as_bytes(one.value, "a value")) for one in versions if not 0 < one.end <= now]

    def _find_deleted(self, keys: list[bytes]) -> Generator[Step, Any, _Outcomes]:
        """Tell for the keys of this cluster's own export which are "left", and which have been "deleted" since."""
        outcomes: _Outcomes = {}
        ordinary = [key for key in keys if not key.startswith(ATOMIC_PREFIX)]
        for key, found in zip(ordinary, (yield from self._get_all(ordinary, {}, None)), strict=True):
            outcomes[key] = found if isinstance(found, DynafastError) else "left" if found else "deleted"
        atomic = [key for key in keys if key not in outcomes]
        names = [exported_state(key, ()).stored_key.removeprefix(ATOMIC_PREFIX) for key in atomic]
        for key, state in zip(atomic, (yield from self._try_atomic(names, None)), strict=True):
            if isinstance(state, DynafastError):
                outcomes[key] = "left" if is_wrong_type(state) else state
            else:
                outcomes[key] = "deleted" if state[0] is None else "left"
        return outcomes


def _writable(states: Iterable[State], refused: dict[bytes, DynafastError]) -> Iterator[State]:
    """Yield the states to write, and add the errors of others to *refused*. The janitor's items are nobody's data."""
    for state in states:
        if state.versions and not state.stored_key.startswith(JANITOR_ITEMS):
            try:
                _check(state)
            except DynafastError as error:
                refused[state.stored_key] = error
            else:
                yield state


def _check(state: State) -> None:
    """Refuse a value that is too large, and a key of a table. A gateway could purge that if it came back as it was."""
    for version in state.versions:
        check_value(version.value)
    names = split_item(state.stored_key) if state.stored_key.startswith(ATOMIC_PREFIX) else None
    if names and is_stored_by_gateways(names[0], state.versions[0].value):
        raise BadRequestError(_OF_A_TABLE)


def exported_state(key: bytes, versions: Sequence[Version], fence: int = 0) -> State:
    """Return the state of a key that has the name which `Client.pages` gives it."""
    if key.startswith(COLLECTION_PREFIX):
        return State(ATOMIC_PREFIX + key.removeprefix(COLLECTION_PREFIX), versions[-1:], 0, fence, collection=True)
    return State(key, versions[-1:] if key.startswith(ATOMIC_PREFIX) else versions, 0, fence)
