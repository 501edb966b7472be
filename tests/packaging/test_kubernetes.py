"""The Kubernetes manifests and their guide, as far as they can be tried without Kubernetes: see `kubelet`."""

import copy
import json
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator

import pytest
import yaml

from tests.cluster.load import eventually
from tests.packaging.deployed import PACKAGING, ROOT, command, environment
from tests.packaging.kubectl import Kubectl
from tests.packaging.kubelet import DEADLINE_S, Json, Kubelet, Pod, build, kustomized

GUIDE = (ROOT / "docs/operations/kubernetes.md").read_text()
NODES, INIT = "StatefulSet/dynafast", "Job/dynafast-init"
CLIENT = """
import os, sys, dynafast
token, ca = sys.stdin.read().strip(), os.environ["DYNAFAST_CA"]
client = dynafast.Client(os.environ["DYNAFAST_AT"].split(), ca=ca, token=token, timeout=60)
data = {f"key {number}": f"value {number}" for number in range(300)}
"""
WRITE = "assert client.put_many(data, overwrite=True) == {}"
READ = "assert {key.decode(): found.value.decode() for key, found in client.get_many(data)} == data"


@pytest.fixture(scope="module")
def objects(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Json]:
    ((namespace, path),) = re.findall(r"kubectl -n (\S+) apply -f (\S+)", GUIDE)
    claim = yaml.safe_load((ROOT / path).read_text())
    claim["metadata"]["namespace"] = namespace
    return build(tmp_path_factory.mktemp("kustomize")) | {f"{claim['kind']}/{claim['metadata']['name']}": claim}


# ---- the manifests


def test_every_object_fits_the_oldest_and_the_newest_schema(objects: dict[str, Json]) -> None:
    from kubernetes_validate.utils import ValidationError, all_versions, validate

    assert {"Deployment/dynafast-gateway", "Deployment/dynafast-dashboard", NODES, INIT} <= objects.keys()
    for version in (all_versions()[0], all_versions()[-1]):
        for each in objects.values():
            validate(each, version, strict=True)
        with pytest.raises(ValidationError, match="replica"):
            validate(objects[NODES] | {"spec": objects[NODES]["spec"] | {"replica": 3}}, version, strict=True)


def test_selectors_and_ports_lead_to_the_right_pods(objects: dict[str, Json]) -> None:
    templates = {name: each["spec"]["template"] for name, each in objects.items() if "template" in each.get("spec", {})}

    def selected(labels: Json) -> list[str]:
        return [
            name
            for name, template in templates.items()
            if labels.items() <= template.get("metadata", {}).get("labels", {}).items()
        ]

    for name, owner in {
        "dynafast": NODES,
        "dynafast-redis": NODES,
        "dynafast-gateway": "Deployment/dynafast-gateway",
        "dynafast-dashboard": "Deployment/dynafast-dashboard",
    }.items():
        service = objects[f"Service/{name}"]["spec"]
        assert selected(service["selector"]) == selected(objects[owner]["spec"]["selector"]["matchLabels"]) == [owner]
        ports = {port["name"]: port["containerPort"] for port in templates[owner]["spec"]["containers"][0]["ports"]}
        assert all(ports[port["targetPort"]] == port["port"] for port in service["ports"])
    headless = objects[f"Service/{objects[NODES]['spec']['serviceName']}"]["spec"]
    assert (headless["clusterIP"], headless["publishNotReadyAddresses"]) == ("None", True)
    assert selected(objects["PodDisruptionBudget/dynafast"]["spec"]["selector"]["matchLabels"]) == [NODES]
    (apart,) = templates[NODES]["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert selected(apart["labelSelector"]["matchLabels"]) == [NODES]
    assert {each["metadata"]["namespace"] for each in objects.values()} == {"dynafast"}
    assert len({template["spec"]["containers"][0]["image"] for template in templates.values()}) == 1


def test_the_job_s_claim_is_that_of_the_first_node(objects: dict[str, Json]) -> None:
    (template,) = objects[NODES]["spec"]["volumeClaimTemplates"]
    assert objects[f"PersistentVolumeClaim/{template['metadata']['name']}-dynafast-0"]["spec"] == template["spec"]
    volumes = objects[INIT]["spec"]["template"]["spec"]["volumes"]
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "data-dynafast-0"}} in volumes


def test_deleting_a_kustomization_takes_no_volume_and_nothing_of_the_other() -> None:
    init = kustomized(PACKAGING / "kubernetes/init")
    nodes = kustomized(PACKAGING / "kubernetes/cluster")
    assert [name for name in init | nodes if name.startswith(("PersistentVolume", "Namespace"))] == []
    assert "persistentVolumeClaimRetentionPolicy" not in nodes[NODES]["spec"]
    assert init.keys().isdisjoint(nodes)


def test_the_image_has_the_user_and_the_extras_that_the_pods_need(objects: dict[str, Json]) -> None:
    image = (PACKAGING / "Containerfile").read_text()
    assert f"--uid {objects[NODES]['spec']['template']['spec']['securityContext']['runAsUser']} " in image
    assert {"dynamodb", "redis", "s3", "scripts", "web"} <= set(re.findall(r"'\.\[(.+)\]'", image)[0].split(","))


# ---- their pods


class Installed:
    """A cluster that was installed as the guide says. Each test leaves it with three ready nodes and the same data."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet, self.root = kubelet, kubelet.root
        self.nodes: dict[int, Pod] = {}
        for line in re.findall(r"^ *(dynafast certs .+)$", GUIDE, re.M):
            words, _, output = line.partition(" > ")
            said = subprocess.check_output(command(shlex.split(words)[1:]), cwd=self.root, env=environment({}))
            if output:
                (self.root / output).write_bytes(said)
        for name, key, source in re.findall(r"create secret generic (\S+) --from-file=(?:(\w+)=)?(\S+)$", GUIDE, re.M):
            secret = self.root / "secrets" / name
            secret.mkdir()
            for file in [self.root / source] if key else (self.root / source).iterdir():
                shutil.copy(file, secret / (key or file.name))
        self.token = (self.root / "admin.token").read_text()

    def start(self, number: int, address: str | None = None) -> Pod:
        self.nodes[number] = self.kubelet.pod(NODES, f"dynafast-{number}", address)
        return self.nodes[number]

    def lose_volume(self, number: int) -> None:
        self.nodes[number].stop(signal.SIGKILL)
        shutil.rmtree(self.nodes[number].mounts["/data"])

    def as_in_the_guide(self, name: str) -> subprocess.CompletedProcess[str]:
        """Run the command *name* that the guide gives to ``kubectl exec``."""
        ((number, words),) = re.findall(rf"exec -i dynafast-(\d) -- (dynafast {name} .+) < admin.token", GUIDE)
        return self.nodes[int(number)].execute(shlex.split(words), self.token)

    def run(self, program: str, pod: Pod | None = None) -> str:
        done = (pod or self.nodes[0]).execute(["python", "-c", CLIENT + program], self.token)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def settle(self) -> dict[str, str]:
        """Wait until all nodes are ready and agree, and check the data. Return the id of each member."""
        for pod in self.nodes.values():
            pod.await_probe("readiness")
        eventually(lambda: self.as_in_the_guide("check").returncode == 0, "replicas agree", within_s=DEADLINE_S)
        members = json.loads(self.run(f"{READ}; import json; print(json.dumps(client.status()['members']))"))
        assert [member["name"] for member in members] == [f"dynafast-{number}" for number in sorted(self.nodes)]
        return {member["name"]: member["id"] for member in members}


@pytest.fixture(scope="module")
def cluster(objects: dict[str, Json], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installed]:
    kubelet = Kubelet(objects, tmp_path_factory.mktemp("kubelet"))
    try:
        cluster = Installed(kubelet)
        job = kubelet.pod(INIT, "dynafast-init")
        assert job.process.wait(DEADLINE_S) == 0, job.log.read_text()
        for number in reversed(range(objects[NODES]["spec"]["replicas"])):
            cluster.start(number).publish()
        for pod in cluster.nodes.values():
            pod.await_probe("startup")
            pod.await_probe("readiness")
        cluster.run(WRITE)
        yield cluster
        logs = "".join(pod.log.read_text() for pod in kubelet.pods)
        assert logs.count("created cluster") == 1
        assert "Traceback" not in logs
    finally:
        kubelet.close()


def test_a_further_pod_on_one_machine_is_refused_unless_it_names_its_host(
    cluster: Installed, objects: dict[str, Json]
) -> None:
    """The pods of this file have different addresses and share a kernel, as containers do."""
    nodes = copy.deepcopy(objects[NODES])
    (container,) = nodes["spec"]["template"]["spec"]["containers"]
    container["env"] = [each for each in container["env"] if each["name"] != "DYNAFAST_HOST"]
    pod = Pod(cluster.kubelet, nodes, "dynafast-9", next(cluster.kubelet.addresses))
    cluster.kubelet.pods.append(pod)
    assert "host dynafast-0 runs on the same kernel" in pod.failure()
    cluster.settle()


def test_a_rolling_restart_waits_until_the_new_address_is_known(cluster: Installed) -> None:
    before = cluster.settle()
    for number in reversed(range(3)):
        assert cluster.nodes[number].stop() == 0
        pod = cluster.start(number)  # its name still resolves to the old address
        pod.await_probe("readiness", 503, "have not connected")
        pod.await_probe("liveness")
        cluster.nodes[(number + 1) % 3].await_probe("readiness")
        cluster.run(f"{WRITE}; {READ}", cluster.nodes[(number + 1) % 3])
        pod.publish().await_probe("readiness")
    assert cluster.settle() == before


def test_a_rollout_stops_no_node_while_another_is_down(cluster: Installed, objects: dict[str, Json]) -> None:
    """The controller's own rolling update would stop the last pod here."""
    before, kubectl = cluster.settle(), Kubectl(cluster, objects[NODES])
    cluster.nodes[1].stop(signal.SIGKILL)
    cluster.run(WRITE)
    kubectl.revision, kubectl.lagging = "second", {1}
    with pytest.raises(SystemExit, match="unreachable: dynafast-1"):
        kubectl.roll_out(0)
    assert kubectl.evictions == []
    kubectl.lagging = set()
    kubectl.roll_out(DEADLINE_S)
    assert kubectl.evictions == [(1, []), (2, []), (0, [])]
    assert set(kubectl.revisions.values()) == {"second"}
    assert cluster.settle() == before


def test_a_bad_release_reaches_one_pod_and_is_rolled_back(cluster: Installed, objects: dict[str, Json]) -> None:
    before, kubectl = cluster.settle(), Kubectl(cluster, objects[NODES])
    kubectl.revision, kubectl.draining = "bad", True
    (cluster.root / "bad.token").write_text(cluster.token[:-10])
    with pytest.raises(SystemExit, match="refuses the token"):
        kubectl.roll_out(DEADLINE_S, "bad.token")
    with pytest.raises(SystemExit, match="disruption budget"):
        kubectl.roll_out(0)
    kubectl.draining = False
    with pytest.raises(SystemExit, match=r"incomplete.*dynafast-2"):
        kubectl.roll_out(0)
    cluster.nodes[2].process.wait(DEADLINE_S)
    with pytest.raises(SystemExit, match="not ready: dynafast-2"):
        kubectl.roll_out(0)
    kubectl.revision = "first"
    kubectl.roll_out(DEADLINE_S)
    assert kubectl.evictions == [(2, []), (2, [])]
    assert cluster.settle() == before


@pytest.mark.parametrize(
    ("said", "instead", "reason"),
    [
        ('"hints": 0', '"hints": 7', "hints are pending"),
        ('"divergent": []', '"divergent": [7]', "replicas differ"),
        ('"divergent": [], "unreachable": [], "hints": 0', '"error": {"message": "no node"}', "check failed.*no node"),
        ('"hints": 0}', '"hin', "check failed.*not JSON"),
        ('"generation": 1', '"generation": 2', "has not seen the latest change"),
        ('"availableReplicas": 3', '"availableReplicas": 2', "ready for less than 30 s"),
        ('"replicas": 3', '"replicas": 4', "being created or deleted: dynafast-3"),
        ("OnDelete", "RollingUpdate", "set the StatefulSet's updateStrategy"),
    ],
)
def test_what_else_holds_up_a_rollout(
    cluster: Installed, objects: dict[str, Json], said: str, instead: str, reason: str
) -> None:
    def run(command: list[str], **options: object) -> subprocess.CompletedProcess[str]:
        clean = json.dumps({"divergent": [], "unreachable": [], "hints": 0})
        text = clean if "exec" in command else kubectl.run(command, **options).stdout
        return subprocess.CompletedProcess(command, 0, text.replace(said, instead), "")

    kubectl = Kubectl(cluster, objects[NODES])
    kubectl.revision, kubectl.lagging, kubectl.script.run = "second", {0, 1, 2}, run
    with pytest.raises(SystemExit, match=reason):
        kubectl.roll_out(0)
    assert kubectl.evictions == []


def test_all_pods_return_with_each_other_s_addresses_and_init_refuses(cluster: Installed) -> None:
    before, addresses = cluster.settle(), [cluster.nodes[number].address for number in (1, 2, 0)]
    for pod in cluster.nodes.values():
        pod.stop(signal.SIGKILL)
    assert "already belongs to cluster" in cluster.kubelet.pod(INIT, "dynafast-init").failure()
    for number, address in enumerate(addresses):
        cluster.start(number, address).await_probe("startup")
    for pod in cluster.nodes.values():
        pod.publish()
    assert cluster.settle() == before


def test_the_first_pod_on_an_empty_volume_creates_no_cluster_and_replaces_its_node(cluster: Installed) -> None:
    before = cluster.settle()
    cluster.lose_volume(0)
    assert "a cluster already runs" in cluster.kubelet.pod(INIT, "dynafast-init").failure()
    for number in (1, 2):
        cluster.nodes[number].stop()
    pod = cluster.start(0).publish()
    eventually(lambda: "join.waits" in pod.log.read_text(), "it waits for a seed", within_s=DEADLINE_S)
    assert pod.probe("readiness")[0] != 200
    for number in (1, 2):
        cluster.start(number).publish()
    pod.await_probe("readiness")
    held = "sum(bool(client.ring(key, at=os.environ['DYNAFAST_AT'])['here']['versions']) for key in data)"
    assert cluster.run(f"print({held})") == "300\n"  # ready means that it has the data
    after = cluster.settle()
    assert [name for name in before if before[name] != after[name]] == ["dynafast-0"]


def test_two_empty_volumes_at_once_wait_for_the_operator_to_accept_a_loss(cluster: Installed) -> None:
    before = cluster.settle()
    for number in (1, 2):
        cluster.lose_volume(number)
    cluster.start(1).publish().await_probe("readiness", 503, "joining")
    assert "would-lose" in cluster.start(2).publish().failure()
    assert cluster.as_in_the_guide("remove").returncode == 0
    after = cluster.settle()
    assert [name for name in before if before[name] != after[name]] == ["dynafast-1", "dynafast-2"]


def test_a_hung_node_is_not_live_and_one_without_a_quorum_is_only_not_ready(cluster: Installed) -> None:
    cluster.settle()
    survivor, *hung = cluster.nodes.values()
    try:
        for pod in hung:
            pod.process.send_signal(signal.SIGSTOP)
        assert hung[0].probe("liveness")[0] == 0
        survivor.await_probe("readiness", 503, "a quorum needs 2 hosts, and this node reaches 1")
        survivor.await_probe("liveness")
    finally:
        for pod in hung:
            pod.process.send_signal(signal.SIGCONT)
    survivor.await_probe("readiness")


def test_scaling_up_and_down_and_up_again(cluster: Installed) -> None:
    cluster.settle()
    for _ in range(2):
        pod = cluster.start(3).publish()
        cluster.settle()
        left = cluster.as_in_the_guide("leave")
        assert (left.returncode, pod.process.wait(DEADLINE_S)) == (0, 0), left.stderr
        pod.start()  # as a kubelet does until the StatefulSet is scaled down
        pod.await_probe("readiness", 503, "removed")
        pod.await_probe("liveness")
        assert pod.stop() == 0
        cluster.lose_volume(3)
        del cluster.nodes[3]
    cluster.settle()


def test_redis_the_gateway_and_the_dashboard_serve_under_their_names(cluster: Installed) -> None:
    cluster.settle()
    pods = {name: cluster.kubelet.pod(f"Deployment/dynafast-{name}", name) for name in ("gateway", "dashboard")}
    for name, pod in (pods | {"redis": cluster.nodes[1]}).items():
        pod.await_probe("readiness")
        (cluster.root / "names" / f"dynafast-{name}.dynafast.svc").symlink_to(pod.address)
    redis, gateway = (
        re.findall(rf"`({start}-\w+.dynafast.svc:\d+)`", GUIDE)[0]
        for start in ("rediss://dynafast", "https://dynafast")
    )
    cluster.run(f"""
import ssl, boto3, httpx, redis
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
assert redis.Redis.from_url({redis!r}, password=token, ssl_ca_certs=ca).incr("visits") == 1
dynamodb = boto3.client(
    "dynamodb", "local", endpoint_url={gateway!r}, verify=ca, config=boto3.session.Config(proxies={{}}),
    aws_access_key_id="any", aws_secret_access_key="any", aws_session_token=token,
)
host = {{"Host": "localhost"}}  # on a loopback address, unlike in a pod, these servers accept no other name
dynamodb.meta.events.register("before-send", lambda request, **_: request.headers.update(host))
assert dynamodb.list_tables()["TableNames"] == []
web = httpx.Client(verify=ssl.create_default_context(cafile=ca), auth=("", token), trust_env=False, timeout=60)
assert web.get("https://dynafast-dashboard.dynafast.svc:7480/keys/key 7", headers=host).text == "value 7"
""")
    for pod in cluster.nodes.values():
        pod.stop()
    pods["gateway"].await_probe("readiness", 503)
    pods["dashboard"].await_probe("readiness")
    for number in cluster.nodes:
        cluster.start(number).publish()
    pods["gateway"].await_probe("readiness")
    assert [pod.stop() for pod in pods.values()] == [0, 0]
