"""A redrive doesn't resume a run group that has triggered its ``on_failed``, unless it is forced."""

import threading

import pytest
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import GroupState, JobFilter, JobState, job, run_group
from django_pgbroker.maintenance.workflows import DependencyUpdater, GroupAggregator
from django_pgbroker.models import AuditEntry, DeadLetter, Job
from django_pgbroker.registry import registry
from django_pgbroker.store.workflows.dependents import process_dependency_updates
from django_pgbroker.store.workflows.run_groups import aggregate_groups
from django_pgbroker.testing import run_jobs
from tests.admin.pages import detail_url
from tests.maintenance.waiting import wait_until
from tests.management.commands import run
from tests.messages import mentions
from tests.operations.dependency_helpers import finish

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("broker_database")]


@pytest.fixture
def done():
    return []


@pytest.fixture
def do(done):
    failing = {"ship", "approve"}

    @job("test.do", max_attempts=1)
    def do(name):
        if name in failing:
            failing.remove(name)
            raise ValueError(name)
        done.append(name)

    yield do
    registry.forget(do.name)


def run_all():
    run_jobs(raise_errors=False)


@pytest.fixture(params=["flat", "nested"])
def order(request, do):
    """Return a run group that refunds if it fails, and its member that ships."""
    with run_group("order", on_failed=do.s("refund")) as order:
        if request.param == "flat":
            return order, do.using(group=order).enqueue("ship")
        with run_group("parcels", parent=order) as parcels:
            return order, do.using(group=parcels).enqueue("ship")


def test_every_redrive_is_refused_until_it_is_forced(order, done):
    group, ship = order
    run_all()
    error_group = JobFilter(fingerprint=DeadLetter.objects.get().fingerprint)
    reports = [
        broker.retry_jobs(ship.id, actor="ada"),
        broker.redrive_jobs(ship.id, actor="ada"),
        broker.redrive_jobs(JobFilter(job_type="test.do"), actor="ada"),
        broker.redrive_jobs(error_group, actor="ada"),
        broker.redrive_group("order", actor="ada"),
    ]
    assert [(report.changed, report.refused) for report in reports] == [(0, 1)] * 5
    assert mentions(reports[0].refusals[0].reason, "order", "--force")
    broker.redrive_jobs(error_group, actor="ada", in_background=True)
    broker.redrive_group("order", actor="ada", in_background=True)
    run_all()
    assert done == ["refund"]

    broker.redrive_group("order", actor="ada", force=True, in_background=True)
    run_all()
    assert (done, group.status()) == (["refund", "ship"], GroupState.COMPLETED)
    assert AuditEntry.objects.filter(action="job.redrive", after__force=True).exists()


@pytest.mark.parametrize("way", ["job command", "group command", "job page", "group page"])
def test_the_commands_and_the_admin_can_force(order, admin_client, way):
    group, ship = order
    run_all()

    def redrive(*force):
        if way == "job command":
            return "".join(run("pgbroker_redrive", str(ship.id), "--yes", *force)[1:3])
        if way == "group command":
            return "".join(run("pgbroker_groups", "redrive", "order", "--yes", *force)[1:3])
        page = detail_url("deadletter", ship.id) if way == "job page" else detail_url("rungroup", group.id)
        data = {"confirmed": "1"} | ({"force": "on"} if force else {})
        return admin_client.post(page.replace("change/", "redrive/"), data, follow=True).text

    assert "--force" in redrive()
    assert ship.status() is JobState.DEAD
    redrive("--force")
    assert ship.status() is JobState.PENDING


def test_a_job_outside_the_group_does_not_restore_its_members(do, done):
    first = do.enqueue("approve")
    second = do.using(depends_on=first).enqueue("check")
    with run_group("order", on_failed=do.s("refund")) as order:
        do.using(group=order, depends_on=second).enqueue("pack")
    run_all()
    assert broker.redrive_jobs(first.id, actor="ada").refused == 1
    run_all()
    assert done == ["refund"]


def test_a_member_is_redriven_while_the_group_is_open(do, done):
    with run_group("order", on_failed=do.s("refund")) as order:
        ship = do.using(group=order).enqueue("ship")
        do.using(group=order, delay=3600).enqueue("survey")
    run_all()
    assert broker.redrive_jobs(ship.id, actor="ada").changed == 1
    run_all()
    assert done == ["ship"]


def test_a_dead_compensation_is_redriven(do, done):
    with run_group("order", on_failed=do.s("approve")) as order:
        do.using(group=order).enqueue("ship")
    run_all()
    report = broker.redrive_jobs(JobFilter(job_type="test.do"), actor="ada")
    run_all()
    assert (report.changed, report.refused, done) == (1, 1, ["approve"])


def fail(gateway, member):
    """Make the groups around a dead member fail, without triggering their callbacks yet."""
    with gateway.transaction():
        aggregate_groups(gateway, [DeadLetter.objects.get(pk=member.id).run_group_id])


def maintain(gateway, *tasks):
    for task in tasks:
        with gateway.transaction():
            task().tick(gateway, 100)


@pytest.mark.parametrize("is_aggregated", [False, True])
def test_a_redrive_just_before_on_failed_keeps_it_from_starting(order, done, gateway, is_aggregated):
    _, ship = order
    finish(ship, JobState.DEAD)
    if is_aggregated:
        fail(gateway, ship)
    with transaction.atomic():
        assert broker.redrive_jobs(ship.id, actor="ada").changed == 1
        maintain(gateway, GroupAggregator, DependencyUpdater)
    maintain(gateway, DependencyUpdater, GroupAggregator, DependencyUpdater)
    assert Job.objects.exclude(pk=ship.id).get().state == JobState.BLOCKED


def test_a_redrive_waits_for_the_start_of_on_failed_and_is_refused(order, gateway):
    _, ship = order
    finish(ship, JobState.DEAD)
    fail(gateway, ship)
    reports = []

    def redrive():
        try:
            reports.append(broker.redrive_jobs(ship.id, actor="ada"))
        finally:
            connection.close()

    def is_waiting():
        with connection.cursor() as cursor:
            return cursor.execute("select 1 from pg_locks where not granted").fetchone()

    thread = threading.Thread(target=redrive)
    with gateway.transaction():
        process_dependency_updates(gateway, 100)
        thread.start()
        wait_until(lambda: reports or is_waiting(), "the redrive waits")
    thread.join()
    assert (reports[0].changed, reports[0].refused) == (0, 1)
