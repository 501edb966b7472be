"""Runs the pods of packaging/kubernetes as local processes. Nothing here calls kubectl or talks to Kubernetes.

Each pod gets a loopback address of its own, which replaces 0.0.0.0 and 127.0.0.1 in its arguments and variables, and
directories that replace its mount paths. All else is as the manifests and the image have it.
"""

import contextlib
import http.client
import os
import random
import re
import shutil
import signal
import ssl
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from tests.cluster.load import eventually
from tests.packaging.deployed import PACKAGING, command, environment
from tests.tools import need

Json = dict[str, Any]

DEADLINE_S = 180.0
SMALL_CLUSTER = {"DYNAFAST_PARTITIONS": "16"}  # each replaced pod takes over its share of them
IMAGE_VARIABLES = dict(
    item.split("=", 1)
    for line in re.findall(r"^ENV (.+)$", (PACKAGING / "Containerfile").read_text(), re.M)
    for item in line.split()
)


def build(scratch: Path) -> dict[str, Json]:
    """Return the objects of both kustomizations, with the optional ones switched on as the guide says."""
    copy = shutil.copytree(PACKAGING / "kubernetes", scratch / "manifests")
    top = copy / "cluster/kustomization.yaml"
    top.write_text(top.read_text().replace("# - ../", "- ../"))
    return kustomized(copy / "init") | kustomized(copy / "cluster")


def kustomized(directory: Path) -> dict[str, Json]:
    """Return the objects that ``kubectl -k`` applies or deletes for *directory*, by "Kind/name"."""
    need("kustomize")
    text = subprocess.check_output(["kustomize", "build", directory], text=True)
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in yaml.safe_load_all(text)}


class Kubelet:
    """Has the volumes, Secrets and pod names, and ends all pods on `close`."""

    def __init__(self, objects: dict[str, Json], root: Path) -> None:
        self.objects, self.root = objects, root
        self.pods: list[Pod] = []
        network = f"127.{random.randrange(1, 255)}.{random.randrange(256)}"  # the ports are the real ones
        self.addresses = (f"{network}.{number}" for number in range(1, 255))
        for name in ("names", "claims", "secrets"):
            (root / name).mkdir()
        source = Path(__file__).with_name("resolver.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", root / "resolver.so", source, "-ldl"], check=True)

    def pod(self, owner: str, name: str, address: str | None = None) -> Pod:
        """Start a pod of the object *owner*, at a new address unless one is given."""
        self.pods.append(Pod(self, self.objects[owner], name, address or next(self.addresses)))
        return self.pods[-1]

    def close(self) -> None:
        for pod in self.pods:
            pod.stop(signal.SIGKILL)


class Pod:
    """A pod with one container, which starts at once. Its name resolves only after `publish`."""

    def __init__(self, kubelet: Kubelet, owner: Json, name: str, address: str) -> None:
        self.kubelet, self.owner, self.name, self.address = kubelet, owner, name, address
        self.spec = owner["spec"]["template"]["spec"]
        (self.container,) = self.spec["containers"]
        self.mounts = {mount["mountPath"]: self._volume(mount["name"]) for mount in self.container["volumeMounts"]}
        self.log = kubelet.root / f"{name}-{len(kubelet.pods)}.log"
        self.variables = IMAGE_VARIABLES | SMALL_CLUSTER
        for source in self.container.get("envFrom", []):
            self.variables |= kubelet.objects[f"ConfigMap/{source['configMapRef']['name']}"]["data"]
        fields = {"metadata.name": name, "metadata.namespace": owner["metadata"]["namespace"]}
        for each in self.container["env"]:
            value = each["value"] if "value" in each else fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
            self.variables[each["name"]] = re.sub(r"\$\((\w+)\)", lambda match: self.variables[match[1]], value)
        self.start()

    def _volume(self, name: str) -> Path:
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for template in self.owner["spec"].get("volumeClaimTemplates", []):
            claim = template["metadata"]["name"]
            volumes[claim] = {"persistentVolumeClaim": {"claimName": f"{claim}-{self.name}"}}
        if "secret" in volumes[name]:
            return (self.kubelet.root / "secrets" / volumes[name]["secret"]["secretName"]).resolve(strict=True)
        path = self.kubelet.root / "claims" / volumes[name]["persistentVolumeClaim"]["claimName"]
        (path / "lost+found").mkdir(parents=True, exist_ok=True)
        return path

    def _local(self, text: str) -> str:
        text = re.sub(r"0\.0\.0\.0|127\.0\.0\.1", self.address, text)
        return re.sub(r"^(@?)(/\w+)", lambda match: f"{match[1]}{self.mounts.get(match[2], match[2])}", text)

    def _environment(self) -> dict[str, str]:
        root = self.kubelet.root
        resolver = {"LD_PRELOAD": str(root / "resolver.so"), "POD_NAMES": str(root / "names")}
        return environment({name: self._local(value) for name, value in self.variables.items()} | resolver)

    def start(self) -> None:
        with self.log.open("ab") as log:
            words = command([self._local(word) for word in self.container["args"]])
            self.process = subprocess.Popen(
                words, env=self._environment(), stdout=log, stderr=log, start_new_session=True
            )

    def publish(self) -> Pod:
        """Let the name that the headless Service gives this pod resolve to its address."""
        name = f"{self.name}.{self.owner['spec']['serviceName']}.{self.owner['metadata']['namespace']}.svc"
        link = self.kubelet.root / "names" / "new"
        link.symlink_to(self.address)
        link.replace(link.with_name(name))
        return self

    def stop(self, number: int = signal.SIGTERM) -> int:
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)
        return self.process.wait(DEADLINE_S)

    def failure(self) -> str:
        """Wait until the container has failed, and return its log."""
        assert self.process.wait(DEADLINE_S) != 0, self.log.read_text()
        return self.log.read_text()

    def execute(self, words: list[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run ``dynafast`` or ``python`` in the container."""
        words = {"dynafast": command([]), "python": [sys.executable]}[words[0]] + words[1:]
        return subprocess.run(
            words, env=self._environment(), input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )

    def probe(self, kind: str) -> tuple[int, str]:
        """Return the status and the text of a probe; 0 if there is no response within its timeout."""
        probe = self.container[f"{kind}Probe"]
        get, timeout = probe["httpGet"], probe.get("timeoutSeconds", 1)
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"])
        if get.get("scheme") == "HTTPS":  # a kubelet verifies no certificate
            connection = http.client.HTTPSConnection(
                self.address, port, timeout=timeout, context=ssl._create_unverified_context()
            )
        else:
            connection = http.client.HTTPConnection(self.address, port, timeout=timeout)
        try:
            connection.request("GET", get["path"])
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError, http.client.HTTPException:
            return 0, ""
        finally:
            connection.close()

    def await_probe(self, kind: str, status: int = 200, text: str = "") -> None:
        """Wait for a result of a probe. Meanwhile restart the container whenever it ends, as a kubelet does."""

        def holds() -> bool:
            if self.process.poll() is not None:
                self.start()
            found = self.probe(kind)
            return found[0] == status and text in found[1]

        try:
            eventually(holds, f"the {kind} probe of {self.name} returns {status} {text}", within_s=DEADLINE_S)
        except AssertionError as error:
            error.add_note(f"{self.probe(kind)}\n{self.log.read_text()[-4000:]}")
            raise
