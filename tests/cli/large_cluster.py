"""The status of a cluster of machines with workers, without their processes."""

from tests.cli.conftest import IDLE, MEMBER, STATUS_RESULT

UNKNOWN = dict.fromkeys(("partitions", "stored_partitions", "seats", "keys", "bytes", "disk"))


def status_of(hosts, workers, *, down=()):
    """*down* names hosts and workers. Of the gets, 99.8 % took about 0.3 ms and the others about 40 ms."""
    members = []
    for number in range(1, hosts + 1):
        for index in range(workers):
            host, name = f"m{number}", f"m{number}-{index}"
            member = MEMBER | {"name": name, "host": host, "id": f"{number:02x}{index:02x}" * 4}
            member |= {"address": f"192.0.2.{number}:{7411 + index}", "zone": "abc"[number % 3]}
            member |= {"stored_partitions": 3072 // (hosts * workers), "keys": 10**6, "bytes": 10**9}
            member |= {"disk": {"size": 10**12, "free": 5 * 10**11, "spare": 4 * 10**11}}
            members.append(member | UNKNOWN | {"alive": False} if {host, name} & set(down) else member)
    buckets = [{21: 9980, 49: 20}.get(index, 0) for index in range(50)]
    requests = {"answered": {"get": {"buckets": buckets}, "put": {"buckets": []}}, "errors": {}, "budget": IDLE}
    hints = [
        {"target": it["name"], "count": 2, "bytes": 90, "reason": "not connected"} for it in members if not it["alive"]
    ]
    return STATUS_RESULT | {"node": "m1-0", "members": members, "requests": requests, "hints": hints}
