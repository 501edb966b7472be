"""The example and the procedures of regions.md, on real nodes under load."""

import re
from contextlib import ExitStack
from types import SimpleNamespace

from dynafast.testing import Cluster
from tests.cluster.command import run, said
from tests.cluster.load import Load, free_address
from tests.docs.typist import Typist, examples

COMMANDS = [example.text for example in examples("docs/operations/regions.md")]


def command(part, name="us2"):
    """Return the words of the page's command that has *part*, for the machine *name*."""
    [text] = [text for text in COMMANDS if part in text]
    return text.replace("us2", name).split()[1:]


def load_in(cluster, region):
    def client(timeout):
        return cluster.client(side=cluster.region(region), timeout=timeout)

    return Load(SimpleNamespace(client=client), workers=1, prefix=region.encode(), pause_s=0.04)


def survived(plan, keys):
    """Return what a plan says that these keys survive, before and after."""
    return re.search(rf"after .*{keys} (\S+) (\S+)", plan).groups()


def test_the_example_creates_two_regions(tmp_path):
    with Typist(tmp_path, {"127.0.0.1:7411": free_address(), "127.0.0.1:7412": free_address()}) as typist:
        for text in COMMANDS[:3]:
            typist.type(text.replace("dynafast init", "dynafast init --partitions 8"))
        assert "Region us is" in typist.type("dynafast status")


def test_a_region_is_opened_and_closed_under_load():
    zone = command("--name us2")[1:3]
    with Cluster(1, regions=["eu", "us"], partitions=8, options=["--memory", "64"], start_timeout_s=120) as cluster:
        for _ in range(2):
            cluster.add_node("--zone", "eu")
        cluster.wait_until_clean()
        with cluster.client(timeout=20) as client, load_in(cluster, "eu") as eu, ExitStack() as users:
            for count, atomic in enumerate([("1", "1"), ("1", "1"), ("1", "2")], 1):
                assert survived(said(run(cluster, *command("plan join")))[1], "atomic") == atomic
                cluster.add_node(*zone)
                cluster.wait_until_up()
                if count == 1:
                    us = users.enter_context(load_in(cluster, "us"))
                us.more(10)
                assert client.atomic.increment("steps") == count
            for node in reversed(cluster.region("us")):
                is_last = len(cluster.region("us")) == 1
                if is_last:
                    users.close()
                plan = said(run(cluster, *command("plan leave", node.name)))[1]
                assert ("region us would serve nothing" in plan) == is_last
                assert said(run(cluster, *command("dynafast leave", node.name)))[0] == 0
                node.stop()
                cluster.nodes.remove(node)
                eu.more(10)
            assert client.atomic.increment("steps") == 4
        assert eu.failures == us.failures == []
        eu.assert_nothing_lost(cluster)
        us.assert_nothing_lost(cluster)
