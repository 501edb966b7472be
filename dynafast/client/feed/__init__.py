"""The client of the change feed. Start reading at `consumer`.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.client.feed.consumer import Consumer
from dynafast.client.feed.pages import Change, ChangePage, PackedPage, change_of

__all__ = ["Change", "ChangePage", "Consumer", "PackedPage", "change_of"]
