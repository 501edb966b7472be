"""The client of the change feed. Start reading at `consumer`.

May not: touch a socket, a clock or a random source; wait.
"""

from typing import TYPE_CHECKING

from dynafast.client.feed.pages import Change, ChangePage, PackedPage, change_of

__all__ = ["Change", "ChangePage", "Consumer", "PackedPage", "change_of"]

if TYPE_CHECKING:
    from dynafast.client.feed.consumer import Consumer
else:

    def __getattr__(name: str) -> type:
        """Load the consumer on first use, since most programs that import the client never follow the feed."""
        if name != "Consumer":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from dynafast.client.feed.consumer import Consumer

        return Consumer
