"""Replace the outdated pods of the StatefulSet, and stop a node only while all others are up and agree.

Run it after applying `cluster`. It can be interrupted and run again. It needs only Python and kubectl.
"""

import argparse
import json
import shlex
import sys
import time
from pathlib import Path
from subprocess import CompletedProcess, TimeoutExpired, run
from typing import Any

NAME = "dynafast"
SELECTOR = "app.kubernetes.io/name=dynafast,app.kubernetes.io/component=node"
KUBECTL_S = 120
POLL_S = 2.0
REFUSED = 4  # the exit status of `dynafast check` for a bad token


class NotYet(Exception):
    """The reason why no pod may be replaced now."""


class Rollout:
    """Takes one step at a time, and keeps no state between them."""

    def __init__(self, kubectl: list[str], namespace: str, token: str) -> None:
        self._kubectl, self._namespace, self._token = kubectl, namespace, token

    def step(self) -> str | None:
        """Evict one outdated pod and return its name; None: all are up to date and agree. Raises `NotYet`."""
        nodes = self._json("get", "statefulset", NAME, "--output", "json")
        spec, status = nodes["spec"], nodes.get("status", {})
        if spec["updateStrategy"]["type"] != "OnDelete":
            sys.exit("Kubernetes replaces these pods by itself: set the StatefulSet's updateStrategy to OnDelete")
        if status.get("observedGeneration") != nodes["metadata"]["generation"]:
            raise NotYet("the controller has not seen the latest change")
        listed = self._json("get", "pods", "--selector", SELECTOR, "--output", "json")["items"]
        pods = {pod["metadata"]["name"]: pod["metadata"] for pod in listed}
        names = [f"{NAME}-{number}" for number in range(spec["replicas"])]
        going = {name for name, pod in pods.items() if "deletionTimestamp" in pod}
        if changing := going | (pods.keys() ^ set(names)):
            raise NotYet(f"being created or deleted: {', '.join(sorted(changing))}")

        unready = [pod["metadata"]["name"] for pod in listed if not _is_ready(pod)]
        outdated = [
            name for name in names if pods[name]["labels"]["controller-revision-hash"] != status["updateRevision"]
        ]
        # A pod that is down comes first: replacing it stops no node, and is the only way to roll back a bad release.
        target = next((name for name in unready if name in outdated), outdated[-1] if outdated else None)
        if others := [name for name in unready if name != target]:
            raise NotYet(f"not ready: {', '.join(others)}")
        if status.get("availableReplicas", 0) < len(names) - len(unready):
            raise NotYet(f"a pod has been ready for less than {spec.get('minReadySeconds', 0)} s")
        if unready != names:  # else the only node is down
            self._check(next(name for name in names if name not in unready), target)
        if target is not None:
            self._evict(target, pods[target]["uid"])
        return target

    def _check(self, pod: str, target: str | None) -> None:
        """Raise `NotYet` unless the cluster can do without *target*. Readiness lags, and says nothing of the data."""
        words = ["exec", "--stdin", pod, "--", "dynafast", "check", "--json", "--token", "@/dev/stdin"]
        done = self._run(words, self._token)
        if done.returncode == REFUSED:
            sys.exit(f"the cluster refuses the token: {done.stderr.strip()}")
        found = _parse(done, f"dynafast check failed in {pod}")
        if "error" in found:
            raise NotYet(f"dynafast check failed in {pod}: {found['error']['message']}")
        if down := [name for name in found["unreachable"] if name != target]:
            raise NotYet(f"unreachable: {', '.join(down)}")
        if found["divergent"]:
            raise NotYet("replicas differ, or are not complete")
        if found["hints"] and not found["unreachable"]:  # hints for a target that is down wait for its new pod
            raise NotYet("hints are pending")

    def _evict(self, pod: str, uid: str) -> None:
        """Unlike a deletion, an eviction obeys the disruption budget, in case a drain has begun since the check."""
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod, "namespace": self._namespace},
            "deleteOptions": {"preconditions": {"uid": uid}},
        }
        path = f"/api/v1/namespaces/{self._namespace}/pods/{pod}/eviction"
        self._json("create", "--raw", path, "--filename", "-", stdin=json.dumps(eviction))

    def _json(self, *words: str, stdin: str = "") -> Any:
        done = self._run(list(words), stdin)
        if done.returncode:
            raise NotYet(done.stderr.strip())
        return _parse(done, f"kubectl {words[0]} failed")

    def _run(self, words: list[str], stdin: str) -> CompletedProcess[str]:
        command = [*self._kubectl, "--namespace", self._namespace, *words]
        try:
            return run(command, input=stdin, capture_output=True, text=True, timeout=KUBECTL_S, check=False)
        except TimeoutExpired:
            raise NotYet(f"kubectl {words[0]} did not finish within {KUBECTL_S} s") from None


def _parse(done: CompletedProcess[str], failure: str) -> Any:
    """Return a command's output. It is missing or truncated if the connection to the pod or the API server broke."""
    try:
        return json.loads(done.stdout)
    except ValueError:
        raise NotYet(f"{failure}: {done.stderr.strip() or 'its output is not JSON'}") from None


def _is_ready(pod: dict[str, Any]) -> bool:
    return any((one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", []))


def main(arguments: list[str]) -> None:
    """Return once all pods are up to date and agree. Otherwise exit with the reason."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("token", type=Path, help="a file with an admin token")
    parser.add_argument("--namespace", default="dynafast")
    parser.add_argument("--kubectl", default="kubectl", help="such as 'kubectl --context staging'")
    parser.add_argument("--timeout", type=float, default=1800, help="seconds to wait for each pod (default: 1800)")
    options = parser.parse_args(arguments)
    rollout = Rollout(shlex.split(options.kubectl), options.namespace, options.token.read_text())
    deadline, told = time.monotonic() + options.timeout, ""
    while True:
        try:
            if (pod := rollout.step()) is None:
                print("all pods are up to date, and their replicas agree")
                return
        except NotYet as reason:
            if time.monotonic() >= deadline:
                sys.exit(f"the rollout is incomplete after a wait of {options.timeout:g} s: {reason}")
            if told != (told := str(reason)):
                print(f"waiting: {reason}", flush=True)
        else:
            print(f"replacing {pod}", flush=True)
            deadline, told = time.monotonic() + options.timeout, ""
        time.sleep(POLL_S)


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except OSError as error:  # the token's file or kubectl is missing
        sys.exit(str(error))
