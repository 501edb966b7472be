"""The container files, as far as they can be tried without a container engine: their commands run on this machine."""

import contextlib
import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from dynafast.security.authority import Authority
from tests.cluster.load import eventually, free_address
from tests.packaging.deployed import DEADLINE_S, OPTIONS, PACKAGING, ROOT, command, environment, running

COMPOSE_FILE = PACKAGING / "compose.yaml"
SERVICES: dict[str, Any] = yaml.safe_load(COMPOSE_FILE.read_text())["services"]
INIT = SERVICES.pop("init")
INSTRUCTIONS = re.findall(r"^([A-Z]+) (.+)$", (PACKAGING / "Containerfile").read_text(), re.M)


def instruction(name: str) -> str:
    """Return what the Containerfile says last for an instruction."""
    return [rest for word, rest in INSTRUCTIONS if word == name][-1]


def dynafast(words: list[str], settings: dict[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command(words), env=environment(settings), capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )


def test_the_image_copies_what_is_there_and_runs_the_node_itself() -> None:
    """Without a shell in between, SIGTERM reaches the node."""
    copied = [source for word, rest in INSTRUCTIONS if word == "COPY" for source in rest.split()[:-1]]
    assert {"_ext", "dynafast", "setup.py"} <= set(copied)
    assert [source for source in copied if not (ROOT / source).exists()] == []
    assert json.loads(instruction("ENTRYPOINT")) == ["dynafast"]
    assert json.loads(instruction("CMD")) == ["serve"]
    assert instruction("USER") == "dynafast"


@pytest.mark.parametrize("keys", [False, True])
def test_the_image_s_command_serves_and_its_health_check_tells_so(tmp_path: Path, keys: bool) -> None:
    """The wildcard address becomes one of this machine alone, and the port any that is free."""
    settings = dict(item.split("=", 1) for word, rest in INSTRUCTIONS if word == "ENV" for item in rest.split())
    assert settings["DYNAFAST_DATA"] == instruction("VOLUME")
    address = free_address()
    settings |= {"DYNAFAST_DATA": str(tmp_path / "data"), "DYNAFAST_LISTEN": address, "DYNAFAST_AT": address}
    settings["DYNAFAST_JOIN"] = settings["DYNAFAST_JOIN"].replace("127.0.0.1:7411", address)
    if keys:
        settings["DYNAFAST_CERTS"] = str(Authority.create(tmp_path / "keys").node("n1"))
    check = json.loads(instruction("HEALTHCHECK").partition(" CMD ")[2])
    variables = environment(settings)
    variables["PATH"] = f"{Path(sys.executable).parent}:{variables['PATH']}"

    def is_healthy() -> bool:
        return (
            subprocess.run(check, env=variables, capture_output=True, timeout=DEADLINE_S, check=False).returncode == 0
        )

    assert not is_healthy()
    assert "run dynafast init once" in dynafast(["serve"], settings).stderr
    assert dynafast(["init"], settings).returncode == 0
    with running(json.loads(instruction("CMD")), settings, tmp_path / "log"):
        eventually(is_healthy, "the node is healthy", within_s=DEADLINE_S)


def test_the_three_nodes_of_the_compose_file_become_one_cluster(tmp_path: Path) -> None:
    """Their own commands, with free ports of this machine in the place of the containers' addresses."""
    places: dict[str, str] = {}

    def placed(text: str) -> str:
        return re.sub(r"172\.30\.74\.\d+:7411", lambda match: places.setdefault(match[0], free_address()), text)

    assert (INIT["profiles"], INIT["restart"], INIT["volumes"]) == (["init"], "no", SERVICES["n1"]["volumes"])
    assert dynafast([placed(word) for word in INIT["command"]], {"DYNAFAST_DATA": str(tmp_path / "n1")}).returncode == 0
    with contextlib.ExitStack() as nodes:
        for name, service in SERVICES.items():
            words = [placed(word) for word in service["command"]]
            assert {"--join"} <= {word for word in words if word.startswith("--")} <= OPTIONS
            assert service["command"][4] == service["environment"]["DYNAFAST_AT"]
            assert service["command"][4] == f"{service['networks']['nodes']['ipv4_address']}:7411"
            assert service["volumes"] == [f"{name}:{instruction('VOLUME')}"]
            assert service["environment"]["DYNAFAST_HOST"] == name, "containers share a kernel"
            nodes.enter_context(running(words, {"DYNAFAST_DATA": str(tmp_path / name)}, tmp_path / f"{name}.log"))
        for service in SERVICES.values():
            at = {"DYNAFAST_AT": placed(service["environment"]["DYNAFAST_AT"])}
            kind, program, *check = service["healthcheck"]["test"]
            assert (kind, program) == ("CMD", "dynafast")
            eventually(
                lambda at=at, check=check: dynafast(check, at).stdout.count(" up ") == len(SERVICES),
                "a node sees all three",
                within_s=DEADLINE_S,
            )
        assert dynafast(["put", "cart", "milk"], at).returncode == 0
        assert dynafast(["get", "cart"], {"DYNAFAST_AT": places["172.30.74.11:7411"]}).stdout == "milk"
