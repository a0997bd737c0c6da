"""Test management commands and monitoring views with several databases."""

import json
from contextlib import contextmanager
from io import StringIO
from types import SimpleNamespace

import pytest
from cryptography.fernet import Fernet
from django.core.management import CommandError, call_command
from django.db import connections, transaction

from django_pgbroker import run_group, views
from django_pgbroker.models import ArchivedJob, Job, JobPayload, Queue
from django_pgbroker.operations.personal_data.erase import Erasure
from django_pgbroker.registry import registry
from tests.multiple_databases.conftest import MAPPED
from tests.ports import reserved_port

pytestmark = pytest.mark.slow

ALIASES = ["default", "jobs"]


@contextmanager
def outage(alias):
    connections[alias].close()
    with reserved_port() as port, pytest.MonkeyPatch.context() as patch:
        patch.setitem(connections[alias].settings_dict, "HOST", "127.0.0.1")
        patch.setitem(connections[alias].settings_dict, "PORT", port)
        yield


def run(line):
    name, *arguments = line.split()
    out, err, status = StringIO(), StringIO(), 0
    try:
        call_command(f"pgbroker_{name}", *arguments, stdout=out, stderr=err)
    except CommandError as error:
        status = error.returncode
        err.write(str(error))
    except SystemExit as stop:
        status = stop.code
    data = json.loads(out.getvalue()) if "--json" in arguments else None
    return SimpleNamespace(status=status, out=out.getvalue(), err=err.getvalue(), json=data)


def count_jobs():
    return [Job.objects.using(alias).count() + ArchivedJob.objects.using(alias).count() for alias in ALIASES]


@pytest.fixture
def report(declare):
    return declare("tests.report", queue="reports")(lambda user=0: None)


@pytest.fixture
def stored(report):
    """A job in each database, and a forwarding job."""
    local, remote = report.using(queue="default").enqueue(user=42), report.enqueue(user=42)
    with transaction.atomic():
        forwarding = report.enqueue(user=42)
    return SimpleNamespace(local=local.id, remote=remote.id, forwarding=forwarding.id)


@pytest.mark.filterwarnings("ignore:.*default mailer")
def test_each_database_sends_its_own_alerts(settings, mailoutbox):
    settings.PGBROKER = {**MAPPED, "ALERTS": {"enabled": True, "recipients": ["ops@example.com"]}}
    with outage("default"):
        assert run("alerts check").status == 1
    assert run("alerts check").status == 0
    assert ["--database jobs" in each.body for each in mailoutbox] == [True, False]
    assert run("alerts test").status == 0
    assert len(mailoutbox) == 3


@pytest.mark.parametrize(
    "line", ["status", "doctor", "check", "queues list", "holds list", "reencrypt", "dbroles check"]
)
def test_a_command_covers_every_database_and_survives_an_outage(stored, line):
    single, combined = run(f"{line} --json --database jobs"), run(f"{line} --json")
    assert combined.json.keys() - {"databases"} == single.json.keys()
    assert list(combined.json["databases"]) == ALIASES
    assert run(line).status == combined.status >= single.status
    for alias in ALIASES:
        with outage(alias):
            result = run(f"{line} --json")
        assert result.status == (3 if line == "doctor" else 1)
        assert result.json.keys() == combined.json.keys()
        assert result.json["databases"][alias]["error"]
        assert result.json.get("level", "alarm") == "alarm"


def test_rows_name_their_database(stored):
    queues = {(each["name"], each["database"]) for each in run("status --json").json["queues"]}
    assert queues >= {("default", "default"), ("reports", "jobs")}
    head, *rows = (line.split("\t") for line in run("queues list").out.splitlines())
    assert head[-1] == "database"
    assert {(row[0], row[-1]) for row in rows} == queues


@pytest.mark.parametrize(
    "line",
    ["jobs show {job}", "jobs cancel {job}", "jobs list --queue reports", "jobs list --group {group}",
     "groups show #{group}", "groups graph --job {job}", "run {job}"],
)  # fmt: skip
def test_a_queue_or_id_selects_the_database(report, line):
    with run_group("nightly", using="jobs") as group:
        job = group.enqueue("tests.report", {})
    result = run(line.format(job=job.id, group=group.id))
    assert result.status == 0, result.err
    assert str(job.id) in result.out or "nightly" in result.out
    assert "--database" not in result.err


def test_pause_and_enqueue_follow_the_queue(report):
    assert run("jobs enqueue tests.report --dry-run").status == 0
    assert run("jobs enqueue tests.report --dry-run --database default").status == 0
    assert count_jobs() == [0, 0]
    assert run("jobs enqueue tests.report").status == 0
    assert count_jobs() == [0, 1]
    assert run("queues pause reports --reason test").status == 0
    assert Queue.objects.using("jobs").get(name="reports").is_paused


@pytest.mark.parametrize("action", ["cancel", "clone"])
def test_a_dry_run_does_not_change_a_forwarded_job(stored, run_until_empty, action):
    run_until_empty("outbox")
    assert run(f"jobs {action} {stored.forwarding} --dry-run --json").json["changed"] == 1
    assert Job.objects.using("jobs").count() == 2
    assert run(f"jobs {action} {stored.forwarding}").status == 0
    assert Job.objects.using("jobs").count() != 2


def test_ids_of_several_databases_are_refused(stored):
    result = run(f"jobs cancel {stored.local} {stored.remote} --yes")
    assert result.status == 1
    assert str(stored.remote) in result.err
    assert not any(ArchivedJob.objects.using(alias).exists() for alias in ALIASES)


def test_single_database_commands_report_which_database_they_use(stored, settings):
    assert "'default'" in run("workers list --json").err
    assert run("workers list --database jobs").err == ""
    settings.PGBROKER = {"QUEUE_DATABASES": {"*": "jobs"}}
    assert [job["id"] for job in run("jobs list --json").json["jobs"]] == [stored.remote]


def test_check_looks_inside_forwarding_jobs(stored):
    assert run("check").status == 0
    registry.forget("tests.report")
    result = run("check --json")
    assert (result.status, result.json["jobs"]) == (1, 3)
    assert {pk for each in result.json["problems"] for pk in each["job_ids"]} == set(vars(stored).values())


def test_a_newly_sensitive_argument_is_redacted_and_encrypted_everywhere(stored, declare, settings, tmp_path):
    settings.PGBROKER = {**MAPPED, "ENCRYPTION_KEYS": [Fernet.generate_key().decode()]}
    registry.forget("tests.report")
    declare("tests.report", sensitive=["user"])(lambda user: None)
    run(f"export --match user=42 --output {tmp_path}/out")
    assert '"user": 42' not in (tmp_path / "out").read_text()
    assert run(f"reencrypt --json --after {stored.remote}").json["jobs"] == 2
    assert run("reencrypt --json").json["jobs"] == 1
    assert not any(JobPayload.objects.using(alias).filter(arguments__user=42).exists() for alias in ALIASES)


def test_export_and_erase_cover_every_database(stored, report, tmp_path):
    report.enqueue(user=7)
    assert run(f"export --match user=42 --output {tmp_path}/out").status == 0
    *lines, last = map(json.loads, (tmp_path / "out").read_text().splitlines())
    jobs = {line["row"]["id"]: line["database"] for line in lines if line["table"] == "job"}
    assert jobs == {stored.local: "default", stored.forwarding: "default", stored.remote: "jobs"}
    assert last["summary"]["rows"]["job"] == 3
    assert run("erase --match user=42 --dry-run --json --database jobs").json["rows"]["job"] == 1
    with outage("jobs"):
        result = run("erase --match user=42 --yes")
    assert result.status == 1
    assert "'jobs'" in result.err
    assert run("erase --match user=42 --yes --json").json["rows"]["job"] == 3
    assert count_jobs() == [0, 1]


@pytest.mark.parametrize("selection", ["--match user=42", "--tenant acme"])
def test_erase_finds_a_job_that_is_forwarded_meanwhile(report, run_until_empty, monkeypatch, selection):
    with transaction.atomic(using="jobs"):
        report.using(queue="default", tenant="acme").enqueue(user=42)
    assert count_jobs() == [0, 1]
    erase = Erasure.run

    def forward_first(self):
        if self._gateway.alias == "jobs":
            run_until_empty("outbox", database="jobs")
        return erase(self)

    monkeypatch.setattr(Erasure, "run", forward_first)
    rows = run(f"erase {selection} --yes --json").json["rows"]
    assert (rows["job"], rows["archived_job"]) == (1, 1)
    assert count_jobs() == [0, 0]


def test_a_hold_covers_every_database(report):
    report.using(tenant="acme").enqueue(user=42)
    assert run("holds place typo --reason case").status == 1
    assert run("holds place acme --reason case").status == 0
    assert [hold["database"] for hold in run("holds list --json").json["holds"]] == ALIASES
    assert run("holds release acme --reason case --database jobs").status == 0
    assert run("erase --match user=42 --yes").status == 3
    assert count_jobs() == [0, 1]
    assert run("holds release acme --reason case").status == 0
    assert run("holds release acme --reason case").status == 5


@pytest.fixture
def get(rf, settings):
    settings.PGBROKER = {**MAPPED, "METRICS_TOKEN": "t" * 40}
    return lambda view, query="": view(rf.get(f"/?{query}", headers={"Authorization": f"Bearer {'t' * 40}"}))


def test_backlog_view_reads_databases_of_requested_queues(stored, get):
    expected = {"": 3, "queues=reports": 1, "queues=reports,default": 2, "queues=outbox": 1, "database=default": 2}
    assert {query: json.loads(get(views.backlog, query).content)["pending"] for query in expected} == expected
    for query in ("queues=", "queue=reports", "database=other", "database=", "database=jobs&database=default"):
        assert get(views.backlog, query).status_code == 400
    with outage("jobs"):
        assert get(views.backlog).status_code == 503
        assert get(views.backlog, "queues=default").status_code == 200


def test_health_and_metrics_report_an_outage(get, monkeypatch):
    healthy = SimpleNamespace(workers=1, maintenance_age_seconds=0)
    monkeypatch.setattr("django_pgbroker.metrics.exporter.read_cluster", lambda _: healthy)
    assert json.loads(get(views.health).content)["workers"] == 2
    with outage("jobs"):
        assert get(views.health).status_code == 503
        assert get(views.health, "database=default").status_code == 200
        assert b"pgbroker_up 1" in get(views.metrics).content
        assert b"pgbroker_up 0" in get(views.metrics, "database=jobs").content


def test_a_search_for_an_id_goes_to_its_database(report):
    job_id = report.enqueue().id

    def found(options):
        return [job["id"] for job in run(f"jobs list --json {options}").json["jobs"]]

    assert found(f"--search {job_id}") == found("--search report --database jobs") == [job_id]
    assert found("--search report") == []
    with outage("jobs"):
        assert found(f"--search {job_id}") == []


def test_staging_resets_all_databases_or_none(declare):
    report = declare("shop.staged", queue="reports")(lambda: None)
    report.enqueue()
    with transaction.atomic():
        report.enqueue()  # This job waits in the default database to be forwarded.
    with outage("jobs"):
        assert run("staging --noinput").status == 1

    databases = run("staging --noinput --json").json["databases"]

    assert [(databases[alias]["jobs"], Job.objects.using(alias).count()) for alias in ALIASES] == [(1, 0), (1, 0)]


@pytest.mark.parametrize(("alias", "other"), [ALIASES, ALIASES[::-1]])
def test_dumpdata_names_the_other_database(stored, alias, other):
    err = StringIO()

    call_command("dumpdata", database=alias, exclude=["auth", "contenttypes"], stdout=StringIO(), stderr=err)

    assert f"--database {other}" in err.getvalue()
    assert f"--database {alias}" not in err.getvalue()
