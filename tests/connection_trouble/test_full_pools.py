"""Jobs and tasks finish although each slot holds a connection of a pool that has no more."""

import pytest
from django.db import connection, transaction

from django_pgbroker import JobState, enqueue
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.runtime.db import second_connections
from tests.celery_worker.workers import final_state
from tests.maintenance.waiting import wait_until
from tests.pgbouncer.conftest import routed_through, start_bouncer
from tests.row_level_security.roles import run_sql
from tests.worker_processes.processes import database_of_this_run

__all__ = ["start_bouncer"]

pytestmark = pytest.mark.slow

SLOTS = 3
ACTIONS = ["retry", "retry as a new job", "replace", "new queue", "event", "revoke"]


def with_pool(size):
    return database_of_this_run() | {"OPTIONS": {"pool": {"min_size": size, "timeout": 600}}}


@pytest.fixture(params=["pgbouncer", "django"])
def start(request, start_bouncer, start_workers):
    """Django's pool belongs to one process, so its slots are threads."""
    if request.param == "pgbouncer":
        options = {"database": start_bouncer(SLOTS).database}
    else:
        options = {"database": with_pool(SLOTS), "pool": "threads", "CELERY_WORKER_POOL": "threads"}
    return lambda queue: start_workers(queue, slots=SLOTS, HEARTBEAT_SECONDS=10, **options)


def assert_all_complete():
    wait_until(lambda: not Job.objects.exclude(queue__name="new").exists(), "the jobs finish")
    assert set(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED}


@pytest.mark.parametrize("queue", ["ours", "theirs"])
def test_tasks(site, start, queue):
    start(queue)
    for action in ACTIONS:
        for _ in range(SLOTS):
            site.send("in_full_pool", action, SLOTS, queue=queue)
        assert_all_complete()
        assert (site.records.count(action), site.records.count(f"{action} done")) == (SLOTS, SLOTS), action
    assert Job.objects.count() == SLOTS


def test_new_names_progress_steps_logs_and_notifications(site, start):
    start("ours")
    for tenant in ("acme", "acme", "globex"):
        enqueue("trouble.in_full_pool", {"tenant": tenant, "slots": SLOTS}, queue="ours", max_attempts=1)
    assert_all_complete()
    assert (site.records.count("job done"), Execution.objects.count()) == (SLOTS, 2 * SLOTS)


@pytest.mark.expects_errors("CheckViolation", "IntegrityError", "BrokerDatabaseError")
def test_a_task_fails_if_its_deferred_message_cannot_be_sent(site, start_bouncer, start_workers, request):
    run_sql("alter table pgbroker.queue add constraint forbidden check (name <> 'forbidden')")
    request.addfinalizer(lambda: run_sql("alter table pgbroker.queue drop constraint forbidden"))
    start_workers("theirs", database=start_bouncer(1).database, HEARTBEAT_SECONDS=10)
    for action in ("retry that can't be sent", "replacement that can't be sent"):
        result = site.send("in_full_pool", action, 1, queue="theirs")
        assert (final_state(result), result.state) == (JobState.DEAD, "FAILURE")


@pytest.mark.usefixtures("start_workers")
def test_djangos_setup_of_a_connection_does_not_count_as_a_slow_login(start_bouncer, monkeypatch):
    monkeypatch.setattr(second_connections, "_LOGIN_SECONDS", 600)
    [(role,)] = run_sql("select current_user")
    with routed_through(bouncer := start_bouncer(1)):
        connection.settings_dict["OPTIONS"]["assume_role"] = role
        with transaction.atomic():
            enqueue("trouble.free", queue="new")
            wait_until(bouncer.count_waiting, "the second connection is still waiting")
        assert Job.objects.count() == 1
