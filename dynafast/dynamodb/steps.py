"""The steps from which every operation of the gateway is made.

An operation is a generator. It yields a step, and a driver sends back the result, or throws in the `DynafastError` that
the client raised. Operations have no I/O of their own and take time and randomness from their `Context`, so the
simulator can kill a gateway between any two steps. Everything that they store is an atomic item.
"""

from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any

from dynafast._ext.dynamodb.steps import Address as Address
from dynafast._ext.dynamodb.steps import Follow as Follow
from dynafast._ext.dynamodb.steps import InTurn as InTurn
from dynafast._ext.dynamodb.steps import Operation as Operation
from dynafast._ext.dynamodb.steps import Pause as Pause
from dynafast._ext.dynamodb.steps import Read as Read
from dynafast._ext.dynamodb.steps import ReadAll as ReadAll
from dynafast._ext.dynamodb.steps import ReadRange as ReadRange
from dynafast._ext.dynamodb.steps import Start as Start
from dynafast._ext.dynamodb.steps import Step as Step
from dynafast._ext.dynamodb.steps import Together as Together
from dynafast._ext.dynamodb.steps import Write as Write
from dynafast.errors import DynafastError


@dataclass(slots=True)
class Context:
    """What an operation knows of its gateway and its request.

    Attributes:
        time: returns the cluster's time, as Unix seconds.
        monotonic: returns seconds on a clock that is never set, and keeps running while the machine is suspended.
        random: the source of ids and pauses. No two gateways may share a seed.
        tables: the cache of table definitions, which outlives the request. Each token has its own.
        region: the region in the ARN of a new table.
        request_id: the same for an SDK's resends of a request, and for no other request; None: unknown.
        host: the address by which the client has reached the gateway, for DescribeEndpoints.
        provided: the gateway's flags for what the operator provides; see `dynafast.dynamodb.requests.provided`.
        arrived: when the request reached the gateway's host, on the monotonic clock; None: it may take any time.
        renewals: the tables whose leases are being renewed; see `tables.renewals`. It goes with *tables*.
        cpu_time: returns the seconds for which the gateway has computed.
        trip_s: the round-trip time of a slow network, once the request has found its table; 0: the network is fast.
    """

    time: Callable[[], float]
    monotonic: Callable[[], float]
    random: Random
    tables: dict[str, Any] = field(default_factory=dict)
    region: str = "us-east-1"
    request_id: str | None = None
    host: str = "localhost"
    provided: Collection[str] = ()
    arrived: float | None = None
    renewals: dict[str, Any] = field(default_factory=dict)
    cpu_time: Callable[[], float] = float
    trip_s: float = 0.0


def perform(step: Step) -> Operation[Any]:
    """Return the operation that consists of one step."""
    return (yield step)


def together[T](operations: Iterable[Operation[T]]) -> Operation[list[T]]:
    """Run operations as `Together` does, but spare the driver that step for fewer than two."""
    listed = list(operations)
    if len(listed) > 1:
        results: list[T] = yield Together(listed)
        return results
    return [(yield from listed[0])] if listed else []


def try_all(steps: Iterable[Step]) -> Operation[None]:
    """Perform steps concurrently and ignore their failures. For cleaning up what others would clean up later."""
    with suppress(DynafastError):
        yield from together(map(perform, steps))


def later(operation: Operation[Any], items: Collection[Address] = (), *, now: bool = False) -> Operation[None]:
    """Run an operation in the background if the driver can, and else *now*. Ignores the cluster's errors."""
    if now or not (yield Start(operation, items)):
        with suppress(DynafastError):
            yield from operation


def clean_up(context: Context, operation: Operation[Any], items: Collection[Address] = ()) -> Operation[None]:
    """Do as `later` on a slow network. On a fast one a task is not worth its cost, so the operation runs now."""
    return later(operation, items, now=not context.trip_s)


def preparing[T](context: Context, addresses: Collection[Address], operation: Operation[T]) -> Operation[T]:
    """Return *operation*. On a slow network it also reads for update the items that will be written next.

    That saves their writes a round trip. It stores no value, so the order of writes is unaffected.
    """
    return _preparing(addresses, operation) if context.trip_s and addresses else operation


def _preparing[T](addresses: Collection[Address], operation: Operation[T]) -> Operation[T]:
    results: list[T] = yield Together([operation, try_all(Read(address, for_update=True) for address in addresses)])
    return results[0]


def interpret[T, Y](operation: Operation[T], handle: Callable[[Step], Generator[Y, Any, Any]]) -> Generator[Y, Any, T]:
    """Pass each step of an operation through *handle*, which may watch, delay or replace it."""
    try:
        step = next(operation)
        while True:
            try:
                result = yield from handle(step)
            except Exception as error:  # noqa: BLE001 - the operation handles it, or raises it again
                step = operation.throw(error)
            else:
                step = operation.send(result)
    except StopIteration as stop:
        value: T = stop.value
        return value
