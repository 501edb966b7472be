"""Saves a feed, a standby and streams of the imported dynafast, for later releases: ``python save_feed.py DIRECTORY``.

Stream records expire after a day, so they are saved from the store in memory, whose time is fixed.
"""

import json
import lzma
import sys
import tarfile
from pathlib import Path

from dynafast.testing import Cluster
from tests.cluster.command import run
from tests.dynamodb.compound_keys import creation
from tests.dynamodb.service import TABLE, item
from tests.dynamodb.streams import A, Streamed
from tests.upgrade.save import anonymous

OPTIONS = ["--host", "saved", "--feed", "365d"]


def save_clusters(target):
    """The standby has two keys. The cursor and its checkpoint lie before three more changes."""
    with Cluster(1, partitions=8, options=OPTIONS) as source, Cluster(1, partitions=8, options=OPTIONS) as standby:
        with source.client() as client:
            client.put_many({b"kept": b"1", b"deleted": b"2"})
            run(source, "mirror", "--once", "--to", standby.addresses[0]).check_returncode()
            (target / "cursor").write_bytes(client.change_cursor())
            client.delete(b"deleted")
            client.put(b"new", b"3")
            client.atomic.put(b"atomic", b"4")
        with tarfile.open(target / "feed.tar.xz", "w:xz") as archive:
            for name, cluster in {"source": source, "standby": standby}.items():
                cluster.nodes[0].kill()
                archive.add(cluster.nodes[0].folder / "data", f"{name}/n1/data", filter=anonymous)


def save_streams(target):
    """Two records are published, and two wait in their item. Another table has an index with a compound key."""
    service = Streamed()
    service.put(1, 2)
    service.call("PutItem", Item=A | item(n=3))
    service.send("CreateTable", TABLE | {"TableName": "compound"})
    service.send("UpdateTable", creation("HHR", ("h1", "h2", "r1")) | {"TableName": "compound"})
    service.send("PutItem", {"TableName": "compound", "Item": A | item(h1="a", h2="b", r1="c")})
    service.clean_up()
    service.call("PutItem", Item=A | item(n=4))
    rows = [
        [address.key.decode(), address.name.hex(), value.decode("latin-1")]
        for address, value in service.memory.contents().items()
    ]
    saved = {"time": service.memory.now, "arn": service.arn, "rows": rows}
    (target / "streams.json.xz").write_bytes(lzma.compress(json.dumps(saved).encode()))


if __name__ == "__main__":
    save_clusters(Path(sys.argv[1]))
    save_streams(Path(sys.argv[1]))
