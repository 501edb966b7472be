"""The types of the requests that nodes handle in Python, and of their responses.

Each operation has a `Request` class of the same name, with the fields of its row in `dynafast.protocol.Op`. A message
is checked against its type before any other code sees it. What its fields *mean* is for that code to check, for example
that a partition exists, or that keys are in order. docs/internals/peer-protocol.md explains the messages.

* A tuple or a `NamedTuple` is an array of exactly these items. A `Struct` that is ``array_like`` may have more.
* A `TypedDict` is a map. Its unknown keys are dropped, so a later release can add some.
* `object` is a value that the receiver only compares with its own, or whose type depends on another field.

`base` has what all messages share. Each other module has the messages of one subject, and this package has them all.

Clients may not import this package, since msgspec would slow their start.
"""

from dynafast.protocol.messages.admin import *
from dynafast.protocol.messages.base import *
from dynafast.protocol.messages.copies import *
from dynafast.protocol.messages.feed import *
from dynafast.protocol.messages.gc import *
from dynafast.protocol.messages.health import *
from dynafast.protocol.messages.membership import *
from dynafast.protocol.messages.prefix_limits import *
from dynafast.protocol.messages.redis import *
from dynafast.protocol.messages.repair import *
from dynafast.protocol.messages.scans import *
from dynafast.protocol.messages.settings import *
from dynafast.protocol.messages.transfer import *
