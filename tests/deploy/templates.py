"""Read the commands, probes and grace periods from the files in deploy/."""

import json
import re
import shlex
from configparser import RawConfigParser
from pathlib import Path
from typing import NamedTuple

import yaml

DEPLOY = Path(__file__).parents[2] / "deploy"
MANIFESTS = {
    (each["kind"], each["metadata"]["name"]): each
    for path in sorted(DEPLOY.glob("kubernetes/*.yaml"))
    for each in yaml.safe_load_all(path.read_text())
}
SCALER = MANIFESTS["ScaledObject", "worker-default"]["spec"]


class Service(NamedTuple):
    command: list[str]
    #: The port and path of each probe.
    probes: list[tuple[str, str]]
    grace_seconds: int | None

    def option(self, name):
        return next((each.partition("=")[2] for each in self.command if each.startswith(f"{name}=")), None)


def read_docker():
    command = re.search(r"^CMD (.*)", (DEPLOY / "docker/Dockerfile").read_text(), re.MULTILINE)[1]
    yield "dockerfile", Service(json.loads(command), [], None)
    for name, service in yaml.safe_load((DEPLOY / "docker/compose.yaml").read_text())["services"].items():
        if "build" in service:
            probes = re.findall(r":(\d+)(/\w+)", str(service.get("healthcheck")))
            grace = int(service.get("stop_grace_period", "10s").removesuffix("s"))
            yield f"compose-{name}", Service(service["command"], probes, grace)


def read_systemd():
    for path in sorted(DEPLOY.glob("systemd/*.service")):
        unit = RawConfigParser()
        unit.read(path)
        command = shlex.split(unit["Service"]["ExecStart"].replace("%i", "8081"))
        yield path.name, Service(command, [], int(unit["Service"]["TimeoutStopSec"]))


def read_kubernetes():
    for (kind, name), manifest in MANIFESTS.items():
        if kind in ("Job", "Deployment"):
            pod = manifest["spec"]["template"]["spec"]
            [container] = pod["containers"]
            ports = {each["name"]: str(each["containerPort"]) for each in container.get("ports", [])}
            requests = [value["httpGet"] for key, value in container.items() if key.endswith("Probe")]
            probes = [(ports[each["port"]], each["path"]) for each in requests]
            yield f"kubernetes-{name}", Service(container["args"], probes, pod.get("terminationGracePeriodSeconds", 30))


SERVICES = dict([*read_docker(), *read_systemd(), *read_kubernetes()])


def running(*commands):
    names = [name for name, service in SERVICES.items() if service.command[2] in commands]
    assert names
    return names
