"""Gathers the responses of several nodes.

`BackgroundRunner.ask_all` sends one request to each node, and keeps their `Responses`. `gather` is for a step that may
have several requests for one node, and that ends as soon as it has a quorum.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

from dynafast._ext.request.view import Peer
from dynafast.errors import DynafastError

type Respond[R] = Callable[[R | None, DynafastError | None], None]  # gets a result and None, or None and an error


@dataclass(slots=True)
class Responses[R]:
    """What several nodes have responded. It passes itself to *done* once no node is *awaited* any more.

    Attributes:
        heard: is called with each response or failure as it arrives.
        until_error: whether the first error ends the wait for all nodes.
        results, errors: by node, in the order of their arrival.
    """

    awaited: set[Peer]
    done: Callable[[Responses[R]], None]
    heard: Callable[[Peer, R | None, DynafastError | None], None] | None = None
    until_error: bool = False
    results: dict[Peer, R] = field(default_factory=dict)
    errors: dict[Peer, DynafastError] = field(default_factory=dict)

    def add(self, peer: Peer, result: R | None, error: DynafastError | None) -> None:
        """Take the response of one node, unless that is not awaited. To give up on a node, add an error for it."""
        if peer not in self.awaited:
            return
        self.awaited.remove(peer)
        if error is None:
            self.results[peer] = cast(R, result)
        else:
            self.errors[peer] = error
            if self.until_error:
                self.awaited.clear()
        is_last = not self.awaited
        try:
            if self.heard is not None:
                self.heard(peer, result, error)
        finally:
            if is_last:
                self.done(self)

    @property
    def problem(self) -> str | None:
        """The first error, with the name of its node."""
        return next((f"{peer.name}: {error}" for peer, error in self.errors.items()), None)


Send = Callable[[Respond[Any]], None]  # sends a request, and passes its outcome to the given function


def gather(asks: Sequence[tuple[Send, Respond[Any]]], *, until: Callable[[], bool], done: Callable[[], None]) -> None:
    """Send all requests, and pass the outcome of each to the function beside it.

    Call *done* once: when all have ended, or as soon as *until* holds. Later outcomes are dropped.
    """
    # This node may respond to itself at once. The extra 1 keeps the step open until all requests are sent.
    awaited = len(asks) + 1
    is_sending = True

    def take(heard: Respond[Any], result: object, error: DynafastError | None) -> None:
        if awaited:
            heard(result, error)
            advance()

    def advance() -> None:
        nonlocal awaited
        awaited = 0 if not is_sending and until() else awaited - 1
        if not awaited:
            done()

    for send, heard in asks:
        send(partial(take, heard))
    is_sending = False
    advance()
