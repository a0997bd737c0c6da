"""The tenant, creator and correlation ID of new jobs, and the tenant that handlers and hooks run in."""

import asyncio
from dataclasses import dataclass

import pytest
from asgiref.sync import sync_to_async
from django.db import connection

import django_pgbroker as broker
from django_pgbroker import WrongTenant, current_tenant, tenant
from django_pgbroker.maintenance.reclaim import _describe_expired, report_revoked_claim
from django_pgbroker.models import ArchivedJob, Job, RunGroup, Schedule, Signal
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.signals import job_dead
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.testing import run_jobs
from django_pgbroker.testing.database import SharedGateway
from django_pgbroker.testing.worker import InlineWorker
from tests.tenant_context.conftest import read_setting


@pytest.fixture
def child(declare):
    return declare("tests.child")(lambda: None)


def describe(job_id):
    job = ArchivedJob.objects.get(pk=job_id)
    return job.tenant.name, job.correlation_id, job.created_by


@pytest.mark.parametrize("is_on", [True, False])
def test_new_objects_belong_to_the_active_tenant(child, settings, is_on):
    settings.PGBROKER = {"TENANCY": is_on}
    with tenant("globex"), tenant("acme"):
        child.enqueue()
        child.enqueue_many([{}, {}])
        broker.chord([child.s()], child.s(), name="both").enqueue()
        broker.chain(child.s(), child.s()).enqueue()
        broker.send_signal("paid")
        broker.create_schedule("daily", {"cron": "0 0 * * *", "job": child.name}, actor="test")
        assert broker.find_group("both").tenant == "acme"

    for model in (Job, RunGroup, Signal, Schedule):
        assert set(model.objects.values_list("tenant__name", flat=True)) == {"acme"}
    assert Job.objects.get(pk=child.enqueue().id).tenant.name == "default"


def test_naming_another_tenant_is_refused(child):
    attempts = [
        lambda: broker.enqueue_many([child.s(), child.using(tenant="globex").s()]),
        lambda: broker.group([child.s()], tenant="globex").enqueue(),
        lambda: broker.send_signal("paid", tenant="globex"),
        lambda: broker.create_schedule(
            "daily", {"cron": "0 0 * * *", "job": child.name}, actor="test", tenant="globex"
        ),
    ]
    for attempt in attempts:
        with tenant("acme"), pytest.raises(WrongTenant):
            attempt()
    assert not Job.objects.exists()


@pytest.mark.parametrize("is_on", [True, False])
@pytest.mark.parametrize("kind", ["thread", "atomic", "async"])
def test_follow_up_jobs_inherit(declare, child, settings, run_until_empty, *, kind, is_on):
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": is_on}

    def parent():
        return read_setting(), child.enqueue().id, child.using(correlation_id="own", created_by="me").enqueue().id

    async def aparent():
        await asyncio.sleep(0)
        return await sync_to_async(parent)()

    declared = declare(atomic=kind == "atomic")(aparent if kind == "async" else parent)
    handles = {name: declared.using(tenant=name, correlation_id=f"for {name}").enqueue() for name in "abc"}
    run_until_empty()

    for name, handle in handles.items():
        setting, plain, explicit = handle.result()
        assert setting == (name if is_on else "")
        assert describe(plain) == (name, f"for {name}", f"job {handle.id}")
        assert describe(explicit) == (name, "own", "me")


@dataclass
class Owner:
    name: str


@pytest.mark.parametrize("is_inline", [True, False])
def test_a_chunk_has_one_tenant(declare, run_until_empty, is_inline):
    calls = []

    @declare(chunk=10, arguments=Owner)
    def collect(jobs):
        calls.append((read_setting(), [job.arguments.name for job in jobs]))

    broker.enqueue_many(collect.using(tenant=name).s(name=name) for name in "ababab")
    run_jobs() if is_inline else run_until_empty(concurrency=1)

    assert sorted(calls) == [("a", ["a"] * 3), ("b", ["b"] * 3)]
    assert current_tenant() is None


@pytest.mark.parametrize("kind", ["handler", "chunk", "hook"])
def test_without_tenancy_each_tenant_gets_its_own_unique_follow_up(declare, settings, kind):
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": False}
    follow_up = declare("tests.follow_up", unique=True)(lambda: None).using(delay=60)
    options, handler = {
        "handler": ({}, lambda: follow_up.enqueue().id),
        "chunk": ({"chunk": 10, "arguments": dict}, lambda jobs: follow_up.enqueue() and None),
        "hook": ({"max_attempts": 1, "on_dead": lambda failure: follow_up.enqueue()}, lambda: 1 / 0),
    }[kind]
    parent = declare("tests.parent", **options)(handler)

    for name in ("acme", "globex"):
        parent.using(tenant=name).enqueue()
        run_jobs(raise_errors=False)

    assert sorted(Job.objects.values_list("tenant__name", flat=True)) == ["acme", "globex"]


def test_enqueue_without_tenant_in_mixed_chunk_warns(declare, child, settings):
    settings.PGBROKER = {**settings.PGBROKER, "TENANCY": False}

    @declare(chunk=10, arguments=dict)
    def collect(jobs):
        for job in jobs:
            child.using(tenant=job.ctx.tenant).enqueue()
        with pytest.warns(RuntimeWarning, match="tenant="):
            child.enqueue()

    broker.enqueue_many(collect.using(tenant=name).s() for name in "ab")
    run_jobs(collect)

    assert sorted(Job.objects.values_list("tenant__name", flat=True)) == ["a", "b", "default"]


@pytest.mark.parametrize("is_lost", [True, False])
def test_hooks_and_receivers_run_in_the_jobs_tenant(declare, run_until_empty, request, is_lost):
    seen = []

    def record_tenant(*args, **kwargs):
        seen.append(read_setting())

    job_dead.connect(record_tenant)
    request.addfinalizer(lambda: job_dead.disconnect(record_tenant))
    declare("tests.fail", max_attempts=1, on_dead=record_tenant)(lambda: 1 / 0).using(tenant="acme").enqueue()
    if is_lost:
        gateway = SharedGateway("default")
        InlineWorker(gateway, []).claim()
        connection.cursor().execute("update pgbroker.job set lease_expires_at = now() - interval '1 hour'")
        for report in report_revoked_claim(_describe_expired(*reclaim_jobs(gateway, 1))):
            report()
    else:
        run_until_empty()

    assert flush_signals(60)
    assert seen == ["acme", "acme"]
