"""The unit file, the Dockerfile and the manifests in the deployment guide are valid."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from configparser import ConfigParser
from typing import Any

import yaml

from awa.core.settings import Settings
from tests.conventions.walk import ROOT
from tests.docs.commands import check_command
from tests.docs.pages import blocks

PAGE = ROOT / "docs/guide/deploy.md"
# After the time for running jobs, a worker needs a few seconds to hand back the others.
STOP_MIN_S = Settings().shutdown_timeout_s + 4
INSTRUCTIONS = {"FROM", "ENV", "WORKDIR", "COPY", "RUN", "USER", "HEALTHCHECK", "CMD"}


def texts(language: str) -> list[str]:
    found = [block.text for block in blocks(PAGE) if block.language == language]
    assert found
    return found


def manifests() -> list[dict[str, Any]]:
    return [yaml.safe_load(text) for text in texts("yaml")]


def pods() -> Iterator[dict[str, Any]]:
    for manifest in manifests():
        if "template" in manifest["spec"]:
            yield manifest["spec"]["template"]["spec"]


def check_worker(words: Sequence[str]) -> None:
    """Check a command that runs the tasks of the page's example."""
    check_command(words)
    (module,) = (block for block in blocks(PAGE) if block.verb == "save")
    assert f"{module.rest.removesuffix('.py')}:client" in words


def test_unit_runs_a_worker() -> None:
    unit = ConfigParser(interpolation=None)
    unit.optionxform = str  # type: ignore[assignment, method-assign]
    unit.read_string(*texts("ini"))
    service = unit["Service"]
    program, *arguments = shlex.split(service["ExecStart"])
    assert program.startswith(f"{service['WorkingDirectory']}/")
    check_worker(["awa", *arguments])


def test_dockerfile_runs_existing_commands() -> None:
    (text,) = texts("dockerfile")
    lines = [line.partition(" ") for line in text.splitlines()]
    assert {instruction for instruction, _, _ in lines} == INSTRUCTIONS
    commands = [rest[rest.index("[") :] for _, _, rest in lines if "[" in rest]
    check, run = map(json.loads, commands)
    check_command(check)
    check_worker(run)


def test_containers_get_time_to_stop() -> None:
    (seconds,) = re.findall(r"--stop-timeout (\d+)", PAGE.read_text())
    assert int(seconds) > STOP_MIN_S


def test_pods_run_existing_commands() -> None:
    migrate, run = (container["args"] for pod in pods() for container in pod["containers"])
    check_command(migrate)
    check_worker(run)


def test_probes_use_the_health_port() -> None:
    (worker,) = (pod for pod in pods() if "terminationGracePeriodSeconds" in pod)
    assert worker["terminationGracePeriodSeconds"] > STOP_MIN_S
    (container,) = worker["containers"]
    (port,) = container["ports"]
    assert f"--health-port={port['containerPort']}" in container["args"]
    for probe, path in (("livenessProbe", "/healthz"), ("readinessProbe", "/readyz")):
        assert container[probe]["httpGet"] == {"path": path, "port": port["name"]}


def test_autoscaler_scales_the_deployment() -> None:
    names = {manifest["kind"]: manifest["metadata"]["name"] for manifest in manifests()}
    (scaler,) = (one["spec"] for one in manifests() if one["kind"] == "ScaledObject")
    assert scaler["scaleTargetRef"] == {"name": names["Deployment"]}
    assert scaler["minReplicaCount"] >= 1, "somebody has to run maintenance"
    (trigger,) = scaler["triggers"]
    address = trigger["metadata"]["serverAddress"]
    assert re.match(r"http://\w+\.\w+\.svc:", address), "KEDA runs in another namespace"
