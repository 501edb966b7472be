"""Who may do what: each HTTP request acts with the rights of its own token, and the web process has none.

A token comes as ``Authorization: Bearer TOKEN``, or as the password of ``Basic``, for which browsers ask by themselves.
"""

import base64
import binascii
from collections.abc import Sequence
from pathlib import Path

from starlette.requests import Request

from dynafast.http.clients import Clients
from dynafast.web.view import View


def token_of(request: Request) -> str | None:
    """Return the token that a request carries, or None."""
    scheme, _, rest = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return rest.strip() or None
    if scheme.lower() == "basic":
        try:
            _, _, password = base64.b64decode(rest, validate=True).decode().partition(":")
        except binascii.Error, UnicodeDecodeError:
            return None
        return password or None
    return None


class Visitors(Clients[View]):
    """The views of all tokens. The arguments are those of `Clients`."""

    def __init__(self, addresses: Sequence[str], ca: Path | None) -> None:
        super().__init__(addresses, ca, lambda client: View(client, lambda: self.members))

    async def view(self, request: Request) -> View:
        """Return the cluster as the sender of *request* may see it. Raises `OverloadedError`."""
        return await self.of(token_of(request))

    def forget(self, request: Request) -> None:
        """Close the client of a token that the nodes refuse."""
        self.close(token_of(request))
