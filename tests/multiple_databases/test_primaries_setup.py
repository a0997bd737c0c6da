"""Test QUEUE_DATABASES with system checks, workers, schedules, Django tasks and the test helpers."""

from functools import partial

import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connections, transaction
from django.test import TestCase

import django_pgbroker as broker
from django_pgbroker.backend.handler import report_failure
from django_pgbroker.checks import check_settings
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.queue_settings import id_range_of
from django_pgbroker.management.startup.processes import divide_queues
from django_pgbroker.models import Job, Queue, Schedule
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.registry import registry
from django_pgbroker.service.checks import check_database
from django_pgbroker.signals import job_cancelled, job_dead
from django_pgbroker.store.metrics import read_cluster
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, freeze_clock, reset_broker, run_jobs
from django_pgbroker.testing.database import SharedGateway
from tests.django_tasks_backend.api import BROKER, task
from tests.multiple_databases.conftest import MAPPED

pytestmark = pytest.mark.oldest


@pytest.fixture
def report(declare):
    return declare("tests.report", queue="reports")(lambda number=0: number * 2)


@pytest.mark.parametrize(
    "mapping",
    [["reports"], {"reports": None}, {"reports": "nowhere"}, {"a b": "jobs"}, {"outbox": "jobs"}, {"a": "my db"}],
)
def test_an_invalid_map_is_refused(mapping):
    with pytest.raises(broker.ConfigurationError, match="QUEUE_DATABASES"):
        read_settings({"QUEUE_DATABASES": mapping}, ["default", "jobs", "my db"])


def test_aliases_that_would_share_ids_are_refused():
    twin = next(alias for number in range(10**5) if id_range_of(alias := f"db{number}") == id_range_of("jobs"))
    with pytest.raises(broker.ConfigurationError, match=twin):
        read_settings({"QUEUE_DATABASES": {"a": "jobs", "b": twin}}, ["default", "jobs", twin])


def test_id_range_is_stable_and_migrating_again_keeps_sequence(report):
    first = report.enqueue().id
    prepare_database("jobs")
    assert (first, report.enqueue().id) == (8590000000000001, first + 1)


@pytest.mark.parametrize("last_id", [5, id_range_of("renamed").start])
def test_a_worker_refuses_a_database_with_foreign_ids(last_id):
    check_database("jobs")
    with connections["jobs"].cursor() as cursor:
        cursor.execute("select setval('pgbroker.job_id_seq', %s)", [last_id])
    with pytest.raises(CommandError, match="'jobs'"):
        check_database("jobs")


def test_a_queue_is_created_only_in_its_database(report):
    for alias in ("default", "jobs"):
        prepare_database(alias)
    assert not Queue.objects.filter(name="reports").exists()
    assert set(Queue.objects.using("jobs").values_list("name", flat=True)) == {"outbox", "reports"}


def test_checks_report_duplicate_database_and_remote_atomic_job(declare, monkeypatch):
    assert check_settings(None) == []
    declare("tests.pay", queue="reports", atomic=True)(lambda: None)
    with monkeypatch.context() as patch:
        patch.setitem(connections["jobs"].settings_dict, "NAME", connections["default"].settings_dict["NAME"])
        assert {message.id for message in check_settings(None)} == {"django_pgbroker.E022", "django_pgbroker.W022"}


@pytest.mark.parametrize(
    ("queues", "database", "expected"),
    [
        (None, None, {"default": "*", "jobs": "*"}),
        (None, "jobs", {"jobs": "*"}),
        ("reports", None, {"jobs": "reports"}),
        ("mail,reports", None, {"default": "mail", "jobs": "reports"}),
        ("reports", "default", {"default": "reports"}),
    ],
)
def test_queues_are_divided_among_workers(queues, database, expected):
    divided = divide_queues(queues, database)
    assert {alias: ",".join(share.name for share in shares) for alias, shares in divided.items()} == expected


def test_the_reaper_needs_a_database():
    with pytest.raises(CommandError, match="--database"):
        call_command("pgbroker_reaper", "--once")


def test_a_declared_schedule_moves_with_its_queue(declare, settings):
    declare("tests.hourly", queue="reports", schedule=broker.every(3600))(lambda: None)
    settings.PGBROKER = {}
    broker.sync_schedules()
    settings.PGBROKER = MAPPED
    synced = broker.sync_schedules()
    assert synced.removed == synced.created == ["tests.hourly"]
    with freeze_clock() as clock:
        clock.advance(hours=1)
        [run] = run_jobs(schedules=True)
    assert broker.JobHandle(run.id).using == "jobs"
    broker.disable_schedule("tests.hourly", actor="ops")
    assert not Schedule.objects.using("jobs").get().is_enabled


def test_a_schedule_never_strands_jobs_in_the_wrong_database(report, settings):
    definition = {"cron": "0 * * * *", "tz": "UTC", "job": "tests.report"}
    with pytest.raises(broker.InvalidOption, match="'jobs'"):
        broker.create_schedule("hourly", definition, actor="ops", using="default")
    broker.create_schedule("hourly", definition, actor="ops")
    settings.PGBROKER = {"QUEUE_DATABASES": {"other": "jobs"}}
    with freeze_clock() as clock:
        clock.advance(hours=1)
        with pytest.raises(AssertionError, match="'default'"):
            run_jobs(schedules=True)
    assert not Job.objects.using("jobs").exists()


def test_testing_helpers_handle_forwarded_jobs(report):
    prepare_database("jobs")
    with transaction.atomic(), transaction.atomic("jobs"), freeze_clock() as clock:
        handle = report.using(delay=60).enqueue(4)
        [job] = assert_enqueued(report, 4)
        assert (job.queue, job.state) == ("reports", broker.JobState.SCHEDULED)
        assert run_jobs(report) == []
        assert len(assert_enqueued(report, 4)) == 1
        clock.advance(60)
        assert [run.job_type for run in run_jobs()] == ["tests.report"]
        assert handle.result() == 8
    report.enqueue()
    reset_broker()
    assert_not_enqueued()


def double(number):
    return number * 2


def test_a_django_task_result_follows_its_job(settings, monkeypatch, request):
    for signal in (job_dead, job_cancelled):
        request.addfinalizer(partial(signal.disconnect, report_failure))
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))
    settings.TASKS = {"default": {"BACKEND": BROKER, "QUEUES": ["reports"]}}
    doubling = task(queue_name="reports")(double)
    with transaction.atomic():
        forwarded = doubling.enqueue(2)
    ids = [forwarded.id, doubling.enqueue(2).id]
    assert [(result.status, result.args) for result in map(doubling.get_result, ids)] == [("READY", [2])] * 2
    run_jobs()
    assert [(result.id, result.return_value) for result in map(doubling.get_result, ids)] == [(each, 4) for each in ids]


def test_the_schedules_command_finds_the_database(report):
    call_command(
        "pgbroker_schedules", "create", "hourly", "--job", "tests.report", "--cron", "0 * * * *", "--tz", "UTC"
    )
    call_command("pgbroker_schedules", "disable", "hourly")
    assert not Schedule.objects.using("jobs").get().is_enabled


def test_the_enqueue_metric_counts_from_the_start_of_the_range(report):
    report.enqueue()
    assert read_cluster(SharedGateway("jobs")).jobs_enqueued_total == 1


def test_the_admin_opens_a_job_from_before_its_database_was_mapped(report, admin_client):
    with connections["jobs"].cursor() as cursor:
        cursor.execute("select setval('pgbroker.job_id_seq', 1, false)")
    assert report.enqueue().id == report.using(queue="default").enqueue().id == 1
    url = "/admin/django_pgbroker/job/@jobs/"
    assert f"{url}1/change/" in admin_client.get(url).text
    assert admin_client.get(f"{url}1/change/").context["original"].queue.name == "reports"


def test_a_test_case_routes_jobs_as_production_does(report, declare):
    @declare(queue="reports", atomic=True, max_attempts=1)
    def fail():
        report.enqueue()
        raise ValueError

    class Case(TestCase):
        databases = {"default", "jobs"}

    atomics = Case._enter_atomics()
    try:
        assert fail.enqueue().using == "jobs"
        assert [run.job_type for run in run_jobs(raise_errors=False)] == ["tests.fail"]
        with transaction.atomic(), pytest.raises(broker.ForeignDependency):
            broker.chain(report.s(), report.s()).enqueue()
    finally:
        Case._rollback_atomics(atomics)


def test_a_debounce_counts_from_the_enqueue(declare):
    index = declare("tests.index", queue="reports", debounce=broker.Debounce(2))(lambda: None)
    with freeze_clock() as clock:
        index.enqueue()
        clock.advance(3)
        assert len(run_jobs()) == 1


def test_large_arguments_are_forwarded(declare):
    measure = declare("tests.measure", queue="reports")(lambda text: len(text))  # noqa: PLW0108
    with transaction.atomic():
        handle = measure.enqueue("x" * 16_000_000)
    run_jobs()
    assert handle.result() == 16_000_000


def test_sql_refuses_a_job_whose_queue_is_in_another_database(report, settings):
    settings.PGBROKER = {**MAPPED, "QUEUES": {"default": {}, "reports": {"concurrency": 1}}}
    for alias in ("default", "jobs"):
        prepare_database(alias)
    connections["jobs"].cursor().execute("select pgbroker.enqueue('tests.report')")
    with pytest.raises(DatabaseError, match="'jobs'"):
        connections["default"].cursor().execute("select pgbroker.enqueue('tests.report')")


def test_each_database_gets_the_quotas_for_sql_producers(settings):
    settings.PGBROKER = {**MAPPED, "QUEUES": {"default": {}, "reports": {"max_pending": 1}}}
    name = broker.job("tests.by_sql")(lambda: None).name
    try:
        prepare_database("jobs")
    finally:
        registry.forget(name)
    with connections["jobs"].cursor() as cursor:
        cursor.execute("select pgbroker.enqueue(%s, queue => 'reports')", [name])
        with pytest.raises(DatabaseError) as raised:
            cursor.execute("select pgbroker.enqueue(%s, queue => 'reports')", [name])
    assert raised.value.__cause__.sqlstate == "PB001"
