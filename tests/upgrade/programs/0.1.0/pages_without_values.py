"""Lists keys page by page, without their values."""

import sys

import dynafast

with dynafast.Client(sys.argv[1]) as client:
    client.put(b"paged/plain", b"value")
    client.atomic.increment(b"paged/counter")
    for atomic, names in ((False, [b"paged/plain"]), (True, [b"paged/plain", b"\xffatomic\x00paged/counter"])):
        found = [row for page, _ in client.pages(b"paged/", values=False, atomic=atomic) for row in page]
        assert sorted(key for key, _ in found) == names, found
        assert all(not result and result.context is None for _, result in found)
