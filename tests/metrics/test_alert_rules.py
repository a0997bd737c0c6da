"""The alert rules, the dashboard, the runbook and the reference match the metrics."""

import re
import shlex
import subprocess

import pytest
import yaml
from django.core.management import load_command_class

from django_pgbroker.metrics.catalog import METRICS
from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.worker.claim_stats import ClaimStats
from tests.metrics.scraping import ROOT, RULES, dashboard_queries, find_program

ALERTS = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
RUNBOOK = (ROOT / "docs/run/incidents.md").read_text().partition("## Respond to Prometheus alerts")[2]

WARNING, CRITICAL = ["warning"], ["critical"]
BOTH = WARNING + CRITICAL


def thresholds(alert, warning, critical, *series):
    """Cases just below and above each threshold. ``@`` in a series stands for the value."""
    values = [(warning * 0.98, []), (warning * 1.02, WARNING), (critical * 0.98, WARNING), (critical * 1.02, BOTH)]
    return [(alert, firing, *(each.replace("@", f"{value:f}") for each in series)) for value, firing in values]


def dead_rows(dead, live):
    return f'table_dead_rows{{table="job"}} {dead}x150', f'table_live_rows{{table="job"}} {live}x150'


def run_times(fast):
    buckets = {"1": fast, "8": fast, "16": "0+9x150", "+Inf": "0+9x150"}
    return [f'handler_duration_seconds_bucket{{job_type="t",le="{le}"}} {values}' for le, values in buckets.items()]


AGE, PAUSED = 'oldest_pending_age_seconds{queue="q"}', 'queue_paused{queue="q"} 1x150'
BURN, PENDING = 'latency_burn_rate{queue="q",window="%s"} ', 'jobs{queue="q",state="pending"}'

#: The alert, the severities that fire after 150 minutes, and series with one value per minute.
CASES = [
    *thresholds("OldestPendingAge", 300, 1800, f"{AGE} @x150"),
    ("OldestPendingAge", [], f"{AGE} 9000x150", PAUSED),
    *thresholds("LatencyBudgetBurn", 6, 14.4, BURN % "1h" + "@x150", BURN % "5m" + "@x150"),
    ("LatencyBudgetBurn", [], BURN % "1h" + "50x150", BURN % "5m" + "0x150"),
    ("LatencyObjectiveAtRisk", WARNING, f"{AGE} 11x150", 'latency_objective_seconds{queue="q"} 10x150'),
    ("LatencyObjectiveAtRisk", [], f"{AGE} 9x150", 'latency_objective_seconds{queue="q"} 10x150'),
    *thresholds("QueueGrowing", 100, 1000, f"{PENDING} 0+@x150"),
    ("NoWorkers", CRITICAL, "workers{} 0x150", f"{PENDING} 1x150"),
    ("NoWorkers", [], "workers{} 0x150", f"{PENDING} 0x150"),
    ("NoWorkers", [], "workers{} 0x150", f"{PENDING} 1x150", PAUSED),
    ("DeadLetters", WARNING, 'jobs_dead_total{job_type="a"} 0x150', 'jobs_dead_total{job_type="new"} _x145 1x5'),
    # Another process becomes the exporter.
    ("DeadLetters", [], 'jobs_dead_total{pod="a"} 7x144 stale', 'jobs_dead_total{pod="b"} _x146 7x4'),
    *thresholds("ExpiredLeases", 10, 100, "expired_leases{} @x150"),
    ("JobsLost", WARNING, 'attempts_total{outcome="lost"} 0x145 12x5'),
    ("JobsLost", [], 'attempts_total{outcome="lost"} 0x145 8x5'),
    ("HandlerSlower", WARNING, *run_times("0+9x120 1080x30")),
    ("HandlerSlower", [], *run_times("0x150")),
    *thresholds("ScheduleLate", 60, 300, "schedule_lateness_seconds{} @x150"),
    ("MaintenanceFailing", WARNING, 'process_maintenance_failures_total{task="t"} 0+1x150'),
    ("MaintenanceFailing", [], 'process_maintenance_failures_total{task="t"} 0x146 1x4'),
    ("MaintenanceStopped", CRITICAL, "maintenance_age_seconds{} 121x150"),
    ("MaintenanceStopped", [], "maintenance_age_seconds{} 119x150"),
    ("MetricsMissing", CRITICAL, "up{} 1x100", "workers{} 1x100"),
    ("MetricsMissing", CRITICAL, "up{} 0x150"),
    ("MetricsMissing", CRITICAL),
    ("MetricsMissing", [], "up{} 1x150", "workers{} 0x150"),
    *thresholds("ClaimLatency", 0.1, 0.5, "claim_p99_seconds{} @x150"),
    ("DeadRows", [], *dead_rows(5000, 0)),
    ("DeadRows", [], *dead_rows(190_000, 810_000)),
    ("DeadRows", WARNING, *dead_rows(210_000, 790_000)),
    ("DeadRows", BOTH, *dead_rows(510_000, 490_000)),
    *thresholds("TableBloat", 2, 5, 'table_bloat_ratio{table="job"} @x150'),
    *thresholds("VacuumDuration", 600, 3600, 'vacuum_duration_seconds{table="job"} @x150'),
    *thresholds("TransactionIdAge", 500e6, 1e9, "transaction_id_age{} @x150"),
    ("ReplicationLag", WARNING, 'replication_lag_seconds{standby="s"} 6x150'),
    ("ReplicationLag", [], 'replication_lag_seconds{standby="s"} 4x150'),
]


def promtool(*arguments, **options):
    done = subprocess.run([find_program("promtool"), *arguments], capture_output=True, check=False, **options)
    assert done.returncode == 0, (done.stdout + done.stderr).decode()


def as_promtool_test(alert, firing, *series):
    """Two instances export every series, which must not change the result."""
    inputs = [
        {"series": "pgbroker_" + name.replace("{", f'{{job="shop",instance="{instance}",'), "values": values}
        for name, values in (each.split(" ", 1) for each in series)
        for instance in "ab"
    ]
    check = {
        "expr": f'count by (severity) (ALERTS{{alertname="Pgbroker{alert}", alertstate="firing"}})',
        "eval_time": "150m",
        "exp_samples": [{"labels": f'{{severity="{severity}"}}', "value": 1} for severity in firing],
    }
    return {"name": " ".join(series), "interval": "1m", "input_series": inputs, "promql_expr_test": [check]}


@pytest.mark.slow
def test_each_alert_fires_at_its_thresholds(tmp_path):
    fired = {(f"Pgbroker{alert}", severity) for alert, firing, *_ in CASES for severity in firing}
    assert fired == {(rule["alert"], rule["labels"]["severity"]) for rule in ALERTS}
    tests = {"rule_files": [str(RULES)], "evaluation_interval": "5m", "tests": [as_promtool_test(*c) for c in CASES]}
    (tmp_path / "tests.yml").write_text(yaml.safe_dump(tests))
    promtool("test", "rules", tmp_path / "tests.yml")


def test_promtool_accepts_the_configuration_the_queries_and_a_scrape(job_rows, tmp_path):
    promtool("check", "config", RULES.with_name("prometheus.yml"))
    rules = [{"record": f"query{number}", "expr": query} for number, query in enumerate(dashboard_queries())]
    (tmp_path / "queries.yml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "queries.yml")
    promtool("check", "metrics", input=Exporter("default", claims=ClaimStats()).metrics().body)


def test_queries_use_existing_metrics_and_labels():
    for query in [rule["expr"] for rule in ALERTS] + dashboard_queries():
        used = [METRICS[name.removesuffix("_bucket")] for name in re.findall(r"pgbroker_(\w+)", query)]
        labels = re.findall(r'(\w+)=~?"', query) + ", ".join(re.findall(r"(?:by|on) \((.*?)\)", query)).split(", ")
        assert set(labels) <= {"", "job", "le", *(label for each in used for label in each.labels.split())}, query


def test_the_runbook_has_each_alert_and_valid_commands():
    assert set(re.findall(r"^### (Pgbroker\w+)", RUNBOOK, re.M)) == {rule["alert"] for rule in ALERTS}
    for rule in ALERTS:
        assert rule["annotations"]["runbook"].endswith(f"#{rule['alert'].lower()}")
    for name, *arguments in map(shlex.split, re.findall(r"`(pgbroker_.*?)`", RUNBOOK)):
        if name.removeprefix("pgbroker_") not in METRICS:
            load_command_class("django_pgbroker", name).create_parser("manage.py", name).parse_args(arguments)
