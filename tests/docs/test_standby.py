"""The commands of the standby guide work as written."""

from dynafast.testing import Cluster
from tests.docs.typist import Typist, examples


def test_a_cluster_fails_over_and_back(tmp_path):
    def site():
        return Cluster(1, replicas=1, partitions=2, options=["--feed", "1h"])

    with site() as first, site() as second, first.client() as one, second.client() as two:
        one.put("before", "failover")
        start, *commands = [text for text, _ in examples("docs/operations/standby.md")]
        with Typist(tmp_path, {"127.0.0.1:7411": first.addresses[0], "127.0.0.1:7421": second.addresses[0]}) as reader:
            for text in (start.replace("&", "--once"), *commands):
                if reader.type(text).startswith("promoted") and "7421" in text:
                    two.put("after", two.get("before").value)
            reader.type(start.replace("&", "--once"))
        assert one.get("after").value == b"failover"
        assert ("standby" in one.status(), "standby" in two.status()) == (False, True)
