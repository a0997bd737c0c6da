"""The worker's startup report and ``-v 2``."""

import json
import logging
import threading
from datetime import UTC, datetime

import pytest
from django.core.management import call_command

from django_pgbroker import JobState, job, pause_queue, sync_schedules, telemetry
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.registry import registry
from django_pgbroker.service import report
from tests import factories
from tests.messages import mentions

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("broker_database")]


@pytest.fixture
def run(monkeypatch, caplog, settings):
    """Remove the project's job types, and return a function that runs a worker and returns an event's records."""
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1}
    monkeypatch.setattr(report, "_WAIT_SECONDS", 60)
    caplog.set_level(logging.DEBUG, "django_pgbroker")

    def run(event, *arguments):
        caplog.clear()
        call_command("pgbroker_worker", "--until-empty", "--no-maintenance", *arguments)
        return [record for record in caplog.records if getattr(record, "event", "").startswith(event)]

    with monkeypatch.context() as patch:
        patch.setattr(registry, "_by_name", {name: registry.get(name) for name in INTERNAL_JOB_TYPES})
        yield run


def declare(name="shop.a", **options):
    return job(name, **options)(lambda: None)


def test_long_job_type_list_is_shortened_in_text_and_complete_in_json(run, capsys):
    names = [declare(f"shop.n{number:03}", aliases=[f"old.n{number}"]).name for number in range(300)]
    declare("other.excluded")

    [record] = run("worker.configured", "--types", "shop.*")
    assert json.loads(json.dumps(record.fields)) == {"queues": ["*"], "job_types": names}
    for text in (capsys.readouterr().out, record.getMessage()):
        assert mentions(text, names[0], 280)
        assert names[-1] not in text
    run("worker.configured", "-v", "2")
    assert mentions(capsys.readouterr().out, *names)


def test_warning_about_no_job_types_names_the_searched_modules(run, settings):
    settings.PGBROKER = {"JOB_MODULES": ["work", "tests.messages"]}
    [record] = run("worker.no_job_types")
    assert mentions(record.getMessage(), "work.py", "tests.messages", "JOB_MODULES")
    declare()
    assert not run("worker.no_job_types")


def test_unserved_queues(run):
    declare("shop.routed", queue="routed")
    handler = declare()
    for queue in ("waiting", "served", "paused", "abandoned"):
        handler.using(queue=queue).enqueue()
    factories.QueueFactory(name="unused")
    factories.WorkerFactory(queues={"served": 1}, heartbeat_seconds=600)
    factories.WorkerFactory(queues={"abandoned": 1}, heartbeat_at=datetime(2020, 1, 1, tzinfo=UTC))
    pause_queue("paused", actor="ada")

    [record] = run("worker.unserved_queues", "--queues", "default")
    assert record.fields["queues"] == ["abandoned", "routed", "waiting"]
    assert not run("worker.unserved_queues", "--queues", "default,abandoned,routed,waiting")


@pytest.mark.parametrize(
    ("routes", "unserved"), [({}, ["outbox"]), ({"shop.*": "mail"}, ["mail", "outbox"]), ({"*": "default"}, ["outbox"])]
)
def test_outbox_and_routed_queues_are_reported_before_they_have_jobs(run, settings, routes, unserved):
    settings.PGBROKER = settings.PGBROKER | {"OUTBOX": {"orders": {"url": "dummy://"}}, "ROUTES": routes}
    declare()

    [record] = run("worker.unserved_queues", "--queues", "default")
    settings.PGBROKER = {}  # Forget the destination before the fixture restores the job types.

    assert record.fields["queues"] == unserved


@pytest.mark.parametrize("arguments", [(), ("--max-connections", "20")])
def test_waiting_types_that_no_worker_knows_are_listed(run, arguments):
    declare()
    declare("other.excluded", aliases=["other.renamed"])
    names = ("gone.a", "gone.b", "other.excluded", "other.renamed", "elsewhere")
    types = {name: factories.JobTypeFactory(name=name) for name in names}
    assert not run("worker.unknown_types", *arguments)
    for each in types.values():
        factories.JobFactory(job_type=each)
    factories.WorkerFactory(job_type_ids=[types["elsewhere"].pk], heartbeat_seconds=600)
    factories.WorkerFactory(job_type_ids=[types["gone.b"].pk], heartbeat_at=datetime(2020, 1, 1, tzinfo=UTC))

    [record] = run("worker.unknown_types", "--types", "shop.*", *arguments)

    assert record.fields["job_types"] == ["gone.a", "gone.b"]


def test_schedules_that_are_out_of_sync(run, settings):
    settings.PGBROKER = {"SCHEDULES": {"nightly": {"job": declare().name, "cron": "@daily"}}}
    [record] = run("schedule.out_of_sync")
    assert mentions(record.getMessage(), "pgbroker_schedules sync")
    sync_schedules()
    assert not run("schedule.out_of_sync")


def test_a_check_that_hangs_or_fails_does_not_hold_up_jobs(run, monkeypatch):
    is_checking, has_run = threading.Event(), threading.Event()

    def hang(*_):
        is_checking.set()
        raise RuntimeError(f"has_run={has_run.wait(30)}")

    @job("shop.a")
    def handler():
        is_checking.wait(30)
        has_run.set()

    monkeypatch.setattr(report, "_GRACE_SECONDS", 0)
    monkeypatch.setattr(report, "list_queues_to_serve", hang)
    handle = handler.enqueue()

    [record] = run("worker.check_failed", "--queues", "default")
    assert "has_run=True" in record.getMessage()
    assert handle.status() is JobState.COMPLETED


def test_verbosity_2_logs_each_start_and_outcome(run):
    async def coroutine(): ...

    chunked = job("shop.chunk", chunk=5, arguments=dict)(lambda jobs: None)
    handlers = [declare(), declare("shop.atomic", atomic=True), job("shop.async")(coroutine), chunked, chunked]
    outcomes = {handler.enqueue().id: "job.completed" for handler in handlers}
    outcomes[job("shop.fails", max_attempts=1)(lambda: 1 / 0).enqueue().id] = "job.dead"

    records = run("job.", "-v", "2")
    for job_id, outcome in outcomes.items():
        assert [record.event for record in records if record.fields["job"] == job_id] == ["job.started", outcome]
    handlers[0].enqueue()
    assert not run("job.")


@pytest.mark.parametrize("level", [None, logging.INFO, logging.WARNING])
def test_each_line_is_printed_once_with_any_logging_handler(run, monkeypatch, capsys, level):
    handler = logging.StreamHandler()
    handler.setLevel(level or 0)
    monkeypatch.setattr(telemetry.logger, "handlers", [handler] if level else [])
    monkeypatch.setattr(telemetry.logger, "propagate", False)
    telemetry.logger.setLevel(logging.WARNING)
    job("shop.fails", max_attempts=1)(lambda: 1 / 0).enqueue()

    run("job.", "-v", "2")
    printed = capsys.readouterr().err
    assert (printed.count("job.started"), printed.count("job.dead")) == (1, 1)
