"""A rate limit for one worker lasts until that worker stops, and its tasks wait in the database."""

import signal
import time

import pytest
from django.db import transaction

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job, Limit
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.live_workers import list_live_workers
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = pytest.mark.slow


def command(site, value, task="mark", **options):
    [reply] = site.app.control.rate_limit(task, value, reply=True, limit=1, timeout=60, **options)
    return reply


def send_marks(site, count, **options):
    with transaction.atomic():
        for _ in range(count):
            site.send("mark", **options)


def count_marks(site, worker):
    return site.records.count(f"mark {worker.node}")


def assert_one_runs(site, worker):
    """Send five tasks for a limit of one an hour. Later tasks pass the four that wait, which haven't started."""
    before = count_marks(site, worker)
    send_marks(site, 5)
    site.wait_for(f"mark {worker.node}", before + 1)
    assert [site.call("add", 1, each) for each in range(3)] == [1, 2, 3]
    wait_until(lambda: list(Job.objects.values_list("state", "attempt")) == [(JobState.PENDING, 0)] * 4, "four wait")
    assert count_marks(site, worker) == before + 1
    assert not Limit.objects.filter(name="mark").exists()


def wait_until_all_complete():
    wait_until(lambda: not Job.objects.exists(), "all tasks finish")
    assert set(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED}


@pytest.mark.oldest
@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_a_command_for_one_worker_sets_and_lifts_its_limit(site, pool):
    worker = site.start(f"-P {pool} -c 2")
    for options in ({"destination": [worker.node]}, {"pattern": "w0@*", "matcher": "glob"}):
        command(site, "1/h", **options)
        assert_one_runs(site, worker)
        command(site, 0, **options)
        wait_until_all_complete()

    script = "import django_pgbroker.contrib.celery.cli, celery.__main__ as program; program.main()"
    arguments = f"-A tests.celery_worker.site.app control rate_limit mark 1/h -d {worker.node} -t 60"
    assert site.run(*arguments.split(), program=("-c", script)).wait() == 0
    assert_one_runs(site, worker)
    command(site, 0)
    wait_until_all_complete()


@pytest.mark.parametrize("how", ["worker_ready", "created", "started", "bucket"])
def test_a_worker_sets_its_own_limit(site, how):
    worker = site.start("-P threads -c 3", CELERY_LIMITS_ITSELF=how)
    assert_one_runs(site, worker)
    site.start("-P solo")
    wait_until_all_complete()
    assert count_marks(site, worker) == 1


def test_a_limit_that_is_raised_at_startup_replaces_the_declared_one(site):
    site.start(CELERY_LIMITS_ITSELF="raised")
    assert [site.call("limited") for _ in range(3)] == ["ran"] * 3


def test_a_worker_reports_its_own_limit_so_that_the_wait_is_no_stall(site):
    worker = site.start("-P threads -c 3", CELERY_LIMITS_ITSELF="worker_ready", **SHORT_LEASE)
    assert_one_runs(site, worker)
    type_id = Job.objects.first().job_type_id

    wait_until(lambda: list_live_workers(CallerGateway("default"))[0].is_throttled(type_id), "a heartbeat reports it")


def test_a_limit_can_change_without_a_command(site):
    worker = site.start("-P threads -c 3")
    site.call("limit_marks", "1/h")
    assert_one_runs(site, worker)
    site.call("limit_marks", None)
    wait_until_all_complete()


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM, signal.SIGQUIT])
def test_waiting_tasks_outlast_the_worker_and_its_limit(site, number):
    worker = site.start("-c 3", **SHORT_LEASE)
    command(site, "1/h", destination=[worker.node])
    assert_one_runs(site, worker)
    worker.send(number)
    worker.process.wait(60)

    successor = site.start("-P solo")
    wait_until_all_complete()
    assert count_marks(site, successor) == 4


def test_workers_with_the_same_limit_each_have_their_own_tokens(site):
    workers = [site.start("-P threads -c 2 -Q celery,other") for _ in range(2)]
    for worker in workers:
        command(site, "1/h", destination=[worker.node])
    with transaction.atomic():
        send_marks(site, 3)
        send_marks(site, 3, queue="other")
    wait_until(lambda: Job.objects.count() == 4, "two tasks finish")
    assert [site.call("add", 1, each) for each in range(4)] == [1, 2, 3, 4]
    assert [count_marks(site, each) for each in workers] == [1, 1]

    began = time.monotonic()
    command(site, "4/s", destination=[workers[1].node])
    wait_until_all_complete()
    assert time.monotonic() - began > 0.7, "a slow machine can only make it take longer"
    assert [count_marks(site, each) for each in workers] == [1, 5]


def test_the_shared_limit_applies_too(site):
    worker = site.start()
    assert site.call("limited") == "ran"
    command(site, "100/s", "limited", destination=[worker.node])
    wait_until(lambda: worker.has_logged("celery.rate_limit_capped"), "it warns")
    waiting = site.send("limited")
    wait_until(lambda: job_of(waiting).status() is JobState.PARKED, "it waits for the declared limit")
    assert Limit.objects.get(name="limited").overridden_at is None

    command(site, "1/h", "limited", destination=[worker.node])
    broker.set_limit("limited", rate=100, per=1, burst=100, actor="test")
    assert waiting.get(**WAIT) == "ran"
    waiting = site.send("limited")
    assert [site.call("add", 1, each) for each in range(3)] == [1, 2, 3]
    assert job_of(waiting).status() is JobState.PENDING


@pytest.mark.expects_errors("NotRegistered", "TypeError")
def test_a_refused_command_changes_no_limit(site):
    worker = site.start("-P solo")
    assert "error" in command(site, "often")[worker.node]
    assert "error" in command(site, "1/h", "unknown")[worker.node]
    assert site.app.control.broadcast("rate_limit", reply=True, limit=1, timeout=60)
    command(site, "1/h", "add")
    wait_until(Limit.objects.filter(name="add").exists, "the last command is stored")
    assert Limit.objects.exclude(overridden_at=None).count() == 1


def test_a_starting_worker_logs_a_limit_for_all_workers(site):
    site.start("-P solo")
    broker.set_limit("add", rate=5, actor="an operator")
    command(site, "1/h")
    wait_until(Limit.objects.filter(name="mark").exists, "the limit is stored")

    for worker in (site.start("-P solo"), site.run("pgbroker_worker", "--child-processes=1", program=("manage.py",))):
        wait_until(lambda worker=worker: worker.has_logged("pgbroker_limits reset mark"), "it says so")
        assert worker.output.count("celery.rate_limit_stored") == 1
