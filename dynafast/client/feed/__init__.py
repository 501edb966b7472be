"""The client of the change feed. Start reading at `consumer`, which is loaded only by programs that follow the feed.

May not: touch a socket, a clock or a random source; wait.
"""

from dynafast.client.feed.pages import Change, ChangePage, PackedPage, change_of

__all__ = ["Change", "ChangePage", "PackedPage", "change_of"]
