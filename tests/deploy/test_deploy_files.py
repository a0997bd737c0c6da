"""The files in deploy/ agree with each other and with the documented scaling rules."""

import math

import pytest

from django_pgbroker.conf import read_settings
from tests.deploy.templates import MANIFESTS, SCALER, SERVICES, running

SYNC_SECONDS = 15


@pytest.mark.parametrize("name", [name for name in running("pgbroker_worker") if name != "dockerfile"])
def test_the_grace_period_leaves_time_after_the_drain(name):
    defaults = read_settings({}, ["default"])
    longest_job = defaults.default_timeout_seconds + defaults.stop_grace_seconds
    assert SERVICES[name].grace_seconds >= max(defaults.drain_seconds, longest_job) + 15


@pytest.mark.parametrize("name", [name for name, service in SERVICES.items() if service.probes])
def test_probes_can_reach_the_health_port(name):
    service = SERVICES[name]
    assert {port for port, _ in service.probes} == {service.option("--health-port")}
    assert service.option("--health-host") == "0.0.0.0"


@pytest.mark.parametrize("name", running("pgbroker_worker"))
def test_workers_serve_every_queue(name):
    assert SERVICES[name].option("--queues") is None


def test_keda_asks_the_reapers_about_the_queues_of_its_workers():
    service, pod = MANIFESTS["Service", "reaper"], MANIFESTS["Deployment", "reaper"]["spec"]["template"]
    [port] = service["spec"]["ports"]
    queues = SERVICES[f"kubernetes-{SCALER['scaleTargetRef']['name']}"].option("--queues")
    url = f"http://reaper.{service['metadata']['namespace']}.svc:{port['port']}/backlog"
    assert SCALER["triggers"][0]["metadata"]["url"] == (url if queues is None else f"{url}?queues={queues}")
    assert service["spec"]["selector"] == pod["metadata"]["labels"]
    assert port["targetPort"] == pod["spec"]["containers"][0]["ports"][0]["name"]


def autoscale(replicas, ages):
    """Model the horizontal pod autoscaler with ready pods. Return the replicas after one sync for each age."""
    modifiers = SCALER["advanced"]["scalingModifiers"]
    behavior = SCALER["advanced"]["horizontalPodAutoscalerConfig"]["behavior"]
    [policy] = behavior["scaleUp"]["policies"]
    assert (modifiers["metricType"], policy["type"]) == ("Value", "Percent")
    formula = modifiers["formula"].replace("?", "and").replace(":", "or")
    recommended, sizes = [replicas], [replicas]
    for age in ages:
        ratio = eval(formula, {SCALER["triggers"][0]["name"]: age}) / float(modifiers["target"])
        recommended.append(replicas if abs(ratio - 1) <= 0.1 else math.ceil(replicas * ratio))
        up, down = (last(recommended, behavior[way]["stabilizationWindowSeconds"]) for way in ("scaleUp", "scaleDown"))
        limit = math.ceil(last(sizes, policy["periodSeconds"])[0] * (1 + policy["value"] / 100))
        replicas = min(max(replicas, min(up)), max(down), limit, SCALER["maxReplicaCount"])
        sizes.append(replicas := max(replicas, SCALER["minReplicaCount"]))
    return replicas


def last(values, seconds):
    return values[-max(seconds // SYNC_SECONDS, 1) :]


@pytest.mark.parametrize(
    ("before", "ages", "after"),
    [
        pytest.param(2, [121], 4, id="up above two minutes"),
        pytest.param(2, [9000] * 4, 4, id="one step a minute"),
        pytest.param(2, [121] * 99, 8, id="maximum"),
        pytest.param(4, [120] * 99, 4, id="steady at two minutes"),
        pytest.param(4, [30] * 99, 4, id="steady at 30 seconds"),
        pytest.param(8, [0] * 19, 8, id="not down before five minutes"),
        pytest.param(8, [29] * 20, 4, id="down after five minutes"),
        pytest.param(8, [0] * 39, 4, id="five minutes for each step"),
        pytest.param(8, [0] * 19 + [30] + [0] * 19, 8, id="one reading restarts the wait"),
        pytest.param(3, [0] * 99, 2, id="minimum"),
    ],
)
def test_autoscaling(before, ages, after):
    assert autoscale(before, ages) == after
