"""Queue depth limits, tenant quotas and tenant routing."""

import pickle
from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker import (
    ConfigurationError,
    QueueFull,
    QuotaExceeded,
    RateLimit,
    chord,
    clone_job,
    group,
    purge_queue,
    redrive_jobs,
)
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.limits.quotas import EXACT_JOBS
from django_pgbroker.maintenance.limits import JobKeyPruner
from django_pgbroker.models import EnqueueCount, Job, JobKey, RunGroup
from django_pgbroker.operations.enqueue import backpressure
from tests.enqueue_options.jobs import move_to
from tests.operations.threads import in_thread

#: Settings that allow three jobs with the arguments {"k": 1}, and the error for a fourth.
LIMITS_OF_THREE = [
    pytest.param({"QUEUES": {"default": {"max_pending": 3}}}, QueueFull, id="queue"),
    pytest.param({"TENANTS": {"*": {"max_pending": 3}}}, QuotaExceeded, id="max_pending"),
    pytest.param({"TENANTS": {"*": {"max_bytes": 24}}}, QuotaExceeded, id="max_bytes"),
    pytest.param({"TENANTS": {"*": {"enqueue_rate": RateLimit(3, per=3600)}}}, QuotaExceeded, id="enqueue_rate"),
]


@pytest.fixture
def configure(settings, monkeypatch):
    monkeypatch.setattr(backpressure, "_SLOW_SECONDS", 3600)

    def configure(**changes):
        settings.PGBROKER = {**settings.PGBROKER, **changes}

    return configure


@pytest.mark.parametrize("tenant", ["default", "acme"])
@pytest.mark.parametrize(("limits", "error"), LIMITS_OF_THREE)
def test_a_limit_is_exact_and_a_refusal_stores_nothing(make, configure, limits, error, tenant):
    configure(**limits)
    sync = make().using(tenant=tenant)
    with transaction.atomic():
        sync.enqueue(k=1)
        step = sync.s(k=1)
        for too_many in (
            lambda: sync.enqueue_many([{"k": 1}] * 3),
            (step | step | step).enqueue,
            chord(group(step, step, tenant=tenant), step).enqueue,
        ):
            with pytest.raises(error):
                too_many()
        sync.enqueue_many([{"k": 1}] * 2)
        with pytest.raises(error) as raised:
            sync.enqueue(k=1)
    assert (Job.objects.count(), RunGroup.objects.count()) == (3, 0)
    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)


@pytest.mark.parametrize("tenant", ["default", "acme"])
@pytest.mark.parametrize(("limits", "error"), LIMITS_OF_THREE[:3])
def test_every_waiting_state_counts_and_a_running_job_does_not(make, configure, gateway, limits, error, tenant):  # noqa: PLR0917
    configure(**limits)
    sync = make().using(tenant=tenant)
    move_to(gateway, sync.enqueue(k=1), "running")
    move_to(gateway, parked := sync.enqueue(k=1), "parked")
    sync.using(delay=60).enqueue(k=1)
    blocked = sync.using(depends_on=parked).enqueue(k=1)

    with pytest.raises(error):
        sync.enqueue(k=1)
    blocked.cancel(actor="test")
    sync.enqueue(k=1)


@pytest.mark.parametrize(("limits", "error"), LIMITS_OF_THREE)
def test_duplicates_do_not_count_and_are_not_refused(make, configure, limits, error):
    configure(**limits)
    sync = make(unique=True)
    sync.enqueue_many({"k": k} for k in (1, 1, 1, 2, 2))
    sync.enqueue_many({"k": k} for k in (1, 2, 3))

    assert sync.enqueue(k=3).is_duplicate
    with pytest.raises(error):
        sync.enqueue(k=4)
    assert JobKey.objects.count() == 3


@pytest.mark.parametrize(("limits", "error"), LIMITS_OF_THREE)
def test_producers_do_not_wait_for_each_other(make, configure, limits, error):
    configure(**limits)
    sync = make()
    with transaction.atomic():
        sync.enqueue(k=1)
        with in_thread(lambda: sync.enqueue(k=1)) as (thread, _):
            thread.start()
    sync.enqueue(k=1)
    with pytest.raises(error):
        sync.enqueue(k=1)


def test_each_tenant_has_its_own_quota_and_overrides_options_one_by_one(make, configure):
    configure(TENANTS={"*": {"max_pending": 1, "max_bytes": 100}, "acme": {"max_pending": 2}})
    sync = make()

    def refusal(tenant, **arguments):
        with pytest.raises(QuotaExceeded) as raised:
            sync.using(tenant=tenant).enqueue(**arguments)
        return raised.value.tenant, raised.value.quota, raised.value.limit, raised.value.retry_after

    for tenant in ("default", "other", "acme"):
        sync.using(tenant=tenant).enqueue()
    assert refusal("other") == ("other", "max_pending", 1, None)
    assert refusal("acme", v="ü" * 50) == ("acme", "max_bytes", 100, None)
    sync.using(tenant="acme").enqueue()


def test_the_enqueue_rate_is_a_sliding_window(make, configure, move_clock, gateway):
    configure(TENANTS={"acme": {"enqueue_rate": RateLimit(3, per=60)}})
    sync = make().using(tenant="acme")

    def retry_after(seconds, jobs):
        move_clock(f"{seconds} seconds", stands_still=True)
        try:
            sync.enqueue_many([{}] * jobs)
        except QuotaExceeded as error:
            return error.retry_after
        return "stored"

    assert [retry_after(0, 1), retry_after(20, 2), retry_after(30, 1), retry_after(30, 2)] == ["stored"] * 2 + [30, 50]
    assert [retry_after(30, 4), retry_after(60, 2), retry_after(60, 1)] == [None, 20, "stored"]
    assert JobKeyPruner().tick(gateway, 100).moved == 1
    assert EnqueueCount.objects.count() == 2


def test_a_large_limit_reuses_its_measurement_and_adds_its_own_jobs(make, configure, monkeypatch):
    configure(QUEUES={"default": {"max_pending": EXACT_JOBS + 1}})
    now = [0.0]

    def monotonic():
        now[0] += 0.001
        return now[0]

    monkeypatch.setattr(backpressure, "read_uptime", monotonic)
    sync = make()
    handles = sync.enqueue_many([{}] * EXACT_JOBS)
    with CaptureQueriesContext(connection) as queries:
        sync.enqueue()
        with pytest.raises(QueueFull):
            sync.enqueue()
    assert len(queries) == 1

    handles[0].cancel(actor="test")
    now[0] += 1
    sync.enqueue()


def test_a_limit_costs_other_queues_and_tenants_no_query(make, configure):
    configure(QUEUES={"default": {}, "full": {"max_pending": 1}}, TENANTS={"acme": {"max_bytes": 1}})
    sync = make()
    sync.enqueue()
    with CaptureQueriesContext(connection) as queries:
        sync.enqueue()
    assert len(queries) == 1


def test_full_queue_accepts_redrives_occurrences_and_bulk_actions_but_not_clones(make, configure, gateway, schedules):
    configure(QUEUES={"default": {"max_pending": 1}})
    sync = make()
    move_to(gateway, dead := sync.enqueue(), "dead")
    sync.enqueue()
    now = schedules.now
    schedules.set_clock(now)
    schedules.add("job", job="tests.sync", every=1)
    member = {"job": "tests.sync"}
    schedules.add("group", every=1, run_group={"jobs": {"a": member}, "on_ended": member})
    schedules.set_clock(now + timedelta(seconds=1))

    assert schedules.tick().made == 2
    assert redrive_jobs(dead.id, actor="ada").changed == 1
    assert purge_queue("default", actor="ada", in_background=True).background_job_id
    with pytest.raises(QueueFull):
        clone_job(dead.id, actor="ada")


def test_a_tenants_queue_overrides_routes_but_not_the_caller(make, configure):
    configure(ROUTES={"tests.*": "routed"}, TENANTS={"acme": {"queue": "noisy"}})
    sync = make(queue="declared")

    for options in ({}, {"tenant": "other"}, {"tenant": "acme"}, {"tenant": "acme", "queue": "given"}):
        sync.using(**options).enqueue()

    assert [job.queue.name for job in Job.objects.order_by("id")] == ["routed", "routed", "noisy", "given"]


def test_the_enqueue_rate_has_no_burst():
    with pytest.raises(ConfigurationError):
        read_settings({"TENANTS": {"*": {"enqueue_rate": RateLimit(10, burst=5)}}}, ["default"])
