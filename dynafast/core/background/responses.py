"""Gathers the responses of several nodes. `BackgroundRunner.ask_all` sends the requests."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, cast

from dynafast._ext.request.view import Peer
from dynafast.errors import DynafastError
from dynafast.messages import R

Respond = Callable[[R | None, DynafastError | None], None]  # gets a result and None, or None and an error


@dataclass(slots=True)
class Responses(Generic[R]):
    """What several nodes have responded. It passes itself to *done* once no node is *awaited* any more.

    Attributes:
        heard: is called with each response or failure as it arrives.
        until_error: whether the first error ends the wait for all nodes.
        results, errors: by node, in the order of their arrival.
    """

    awaited: set[Peer]
    done: Callable[["Responses[R]"], None]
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
