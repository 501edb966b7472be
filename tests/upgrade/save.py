"""Saves what the imported dynafast writes, as fixtures for later releases: ``python save.py DIRECTORY``.

It runs on every commit in ``saved/``, so it uses a feature only if that commit has it. ``saved/README.md`` lists the
files.
"""

import lzma
import os
import pickle
import subprocess
import sys
import tarfile
import time
from pathlib import Path

import redis

import dynafast
from dynafast.testing import Cluster

RELEASE = tuple(map(int, dynafast.__version__.split(".")[:2]))
FIFTY_YEARS_S = 50 * 365 * 24 * 3600


def write(client: dynafast.Client, prefix: bytes) -> dict[bytes, list[bytes]]:
    """Write keys of every kind, and return the values of each."""
    expected = {prefix + b"%d" % number: [b"value %d" % number] for number in range(30)}
    expected[prefix + b"\x00\xff binary"] = [bytes(range(256))]
    expected[prefix + b"empty"] = [b""]
    expected[prefix + b"large"] = [b"0123456789" * 500]
    expected[prefix + b"siblings"] = [b"first", b"second"]
    for key, values in expected.items():
        for value in values:
            client.put(key, value)
            time.sleep(0.002)  # siblings are ordered by timestamp
    client.put(prefix + b"0", b"replaced", context=client.get(prefix + b"0").context)
    client.delete(prefix + b"1")
    expected |= {prefix + b"0": [b"replaced"], prefix + b"1": []}
    if hasattr(client, "touch"):
        client.put(prefix + b"expiring", b"lasts", overwrite=True, ttl=60)
        client.touch(prefix + b"expiring", FIFTY_YEARS_S)
        client.put(prefix + b"expired", b"gone", ttl=0.1)
        time.sleep(0.3)
        expected |= {prefix + b"expiring": [b"lasts"], prefix + b"expired": []}
    return expected


def write_atomic(client: dynafast.Client) -> dict[bytes, bytes | None]:
    client.atomic.put(b"name", b"Ada")
    client.atomic.increment(b"counter", 41)
    client.atomic.put(b"deleted", b"x")
    client.atomic.delete(b"deleted")
    return {b"name": b"Ada", b"counter": b"41", b"deleted": None}


def write_fences(client: dynafast.Client) -> dict[bytes, int]:
    """Write atomic keys with fencing tokens, of which one is then deleted. Return the token of each."""
    client.atomic.put(b"fenced", b"x", fence=7)
    client.atomic.put(b"fenced and deleted", b"x", fence=8)
    client.atomic.delete(b"fenced and deleted", fence=9)
    return {b"fenced": 7, b"fenced and deleted": 9}


def write_items(client: dynafast.Client) -> dict[bytes, dict[bytes, bytes]]:
    """Write ordinary and atomic items, and return those of each key that remain."""
    for items in (client.sorted_map(b"cart"), client.atomic.sorted_map(b"seats")):
        items.put(b"kept", b"1")
        items.put(b"\x00\xff", b"2", ttl=FIFTY_YEARS_S)
        items.put(b"deleted", b"3")
        items.delete(b"deleted")
    return {key: {b"kept": b"1", b"\x00\xff": b"2"} for key in (b"cart", b"seats")}


def write_tables(cluster: Cluster) -> dict[str, list[dict]]:
    """Write DynamoDB tables with indexes, TTL, tags and a transaction. Return the items of those that remain."""
    import boto3

    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    gateway = cluster.dynamodb()
    db = boto3.client("dynamodb", **gateway.boto3_options)

    def key(*names: str) -> list[dict[str, str]]:
        return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]

    def defined(**types: str) -> list[dict[str, str]]:
        return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]

    def index(name: str, *names: str) -> dict:
        return {"IndexName": name, "KeySchema": key(*names), "Projection": {"ProjectionType": "ALL"}}

    db.create_table(
        TableName="orders",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=key("customer", "number"),
        AttributeDefinitions=defined(customer="S", number="N", town="S"),
        LocalSecondaryIndexes=[index("local", "customer", "town")],
        Tags=[{"Key": "team", "Value": "shop"}],
    )
    for name in ("blobs", "dropped"):
        capacity = {"ReadCapacityUnits": 5, "WriteCapacityUnits": 7}
        db.create_table(
            TableName=name, KeySchema=key("id"), AttributeDefinitions=defined(id="B"), ProvisionedThroughput=capacity
        )
    db.update_time_to_live(TableName="orders", TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    others = {
        "town": {"S": "Oslo"},
        "until": {"N": str(int(time.time()) + FIFTY_YEARS_S)},
        "nested": {"M": {"list": {"L": [{"N": "1." + "23" * 18 + "4"}, {"NULL": True}]}, "set": {"SS": ["a", "b"]}}},
    }
    orders = [{"customer": {"S": f"c{number % 5}"}, "number": {"N": str(number)}, **others} for number in range(20)]
    blob = {"id": {"B": b"\x00\xff"}}
    for item in orders[1:]:
        db.put_item(TableName="orders", Item=item)
    puts = {"orders": orders[0], "blobs": blob, "dropped": blob}
    db.transact_write_items(TransactItems=[{"Put": {"TableName": name, "Item": item}} for name, item in puts.items()])
    updates = [{"Create": index("by_town", "town")}]
    db.update_table(TableName="orders", AttributeDefinitions=defined(town="S"), GlobalSecondaryIndexUpdates=updates)
    while db.describe_table(TableName="orders")["Table"]["GlobalSecondaryIndexes"][0]["IndexStatus"] != "ACTIVE":
        time.sleep(0.2)
    db.delete_table(TableName="dropped")
    gateway.kill()  # before its janitor has freed the table
    return {"orders": orders, "blobs": [blob]}


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leave out RocksDB's diagnostic logs and file owners, which describe the machine."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith("LOG") else member


def save(target: Path) -> None:
    with Cluster(1, partitions=8, options=["--host", "saved", "--resp", "127.0.0.1:0"]) as cluster:
        node = cluster.nodes[0]
        with cluster.client() as client:
            values = write(client, b"sst/")
        node.stop()
        node.start()
        with cluster.client() as client:
            values |= write(client, b"wal/")
            atomic = write_atomic(client) if hasattr(client, "atomic") else {}
            items = write_items(client) if hasattr(client, "sorted_map") else {}
            fences = write_fences(client) if RELEASE >= (0, 6) else {}
            put = client.put(b"saved", b"seen")
            got = client.get(b"saved")
            client.put(b"saved", b"unseen")
            values[b"saved"] = [b"seen", b"unseen"]
        with redis.Redis.from_url(f"redis://{node.resp}", protocol=2) as other:
            other.set("redis", "set by Redis")
        tables = write_tables(cluster) if hasattr(cluster, "dynamodb") else {}
        if atomic:
            export = [sys.executable, "-m", "dynafast", "export", "--at", node.address]
            subprocess.run([*export, target / "export.dynafast"], check=True)
            if dynafast.__version__ != "0.1.0":  # which has one format
                subprocess.run([*export, "--format", "jsonl", target / "export.jsonl"], check=True)
        if RELEASE >= (0, 6):
            subprocess.run([*export, "--table", "blobs", target / "table"], check=True)
        node.kill()  # the last writes stay in the write-ahead log
        with tarfile.open(target / "data.tar.xz", "w:xz") as archive:
            archive.add(node.folder / "data", "data", filter=anonymous)
    (target / "results.pickle").write_bytes(pickle.dumps({"get": got, "put": put}))
    expected = {"values": values, "atomic": atomic, "items": items, "tables": tables, "fences": fences}
    (target / "expected.pickle.xz").write_bytes(lzma.compress(pickle.dumps(expected)))


if __name__ == "__main__":
    save(Path(sys.argv[1]).resolve())
