"""The example and the procedures of regions.md, on real nodes under load."""

import re
from contextlib import ExitStack
from types import SimpleNamespace

from dynafast import Client
from dynafast.protocol.access import Level
from dynafast.security.authority import Authority
from dynafast.testing import Cluster
from tests.cluster.command import run, said
from tests.cluster.load import Load, eventually, free_address
from tests.cluster.workers import Crew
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
        for text in COMMANDS[1:4]:
            typist.type(text.replace("dynafast init", "dynafast init --partitions 8"))
        assert "Region us is" in typist.type("dynafast status")


class Sites(ExitStack):
    """Machines with TLS. The first of each region has workers, and those of eu have no zone."""

    def __init__(self, folder):
        super().__init__()
        self.folder, self.machines = folder, {}
        self.authority = Authority.create(folder / "ca")
        self.tls = {"ca": str(folder / "ca/authority.crt"), "token": self.authority.token("tests", Level.ADMIN)}

    def start(self, name, *options):
        seed = ["--join", self.machines["eu1"].addresses[0]] if self.machines else ["--partitions", "8"]
        options = [*options, *seed, "--certs", str(self.authority.node(name)), "--memory", "64"]
        self.machines[name] = machine = Crew(self.folder, *options, name=name, workers=2 if "1" in name else None)
        machine.launch()
        self.callback(machine.end)
        machine.await_ready()

    def addresses(self, region):
        return [f"tls://{it}" for name, one in self.machines.items() if region in name for it in one.addresses]

    def of(self, region):
        return SimpleNamespace(client=lambda timeout: Client(self.addresses(region), timeout=timeout, **self.tls))

    def run(self, region, *words):
        at = SimpleNamespace(addresses=self.addresses(region))
        return said(run(at, *words, "--ca", self.tls["ca"], "--token", self.tls["token"]))


def test_a_cluster_with_tls_and_workers_gains_a_region_under_load_and_fails_over_to_it(tmp_path):
    with Sites(tmp_path) as sites:
        for name in ("eu1", "eu2", "eu3"):
            sites.start(name)
        with sites.of("eu").client(timeout=20) as client, Load(sites.of("eu"), workers=1, pause_s=0.04) as load:
            assert client.atomic.increment("steps") == 1
            assert sites.run("eu", *command("regions add"))[0] == 0
            assert sites.run("eu", *command("regions add"))[0] == 0, "it can be run again"
            for count, name in enumerate(("us1", "us2", "us3"), 2):
                assert survived(sites.run("eu", *command("plan join"))[1], "atomic") == ("1", "1")
                sites.start(name, *command("--name us2")[1:3])
                load.more(10)
                assert client.atomic.increment("steps") == count
            eventually(lambda: sites.run("eu", "check")[0] == 0, "us has all copies", within_s=90, every_s=0.5)
        assert load.failures == []

        for name in ("eu1", "eu2", "eu3"):
            sites.machines.pop(name).end()
        with sites.of("us").client(timeout=20) as client:
            eventually(lambda: sum(it["alive"] for it in client.status()["members"]) == 4, "eu is down", every_s=0.2)
            for name in ("eu1", "eu2"):
                assert sites.run("us", "remove", name, "--accept-loss")[0] == 0
            status, refusal = sites.run("us", "remove", "eu3", "--accept-loss")
            assert status != 0
            assert "--failover" in refusal
            assert sites.run("us", *command("--failover"))[0] == 0
            assert client.atomic.increment("steps") == 5
        load.assert_nothing_lost(sites.of("us"))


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
