"""Test that jobs reach their queue's database exactly once and that their handles follow them."""

import threading
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal

import pytest
from cryptography.fernet import Fernet
from django.db import connection, connections, transaction

import django_pgbroker as broker
from django_pgbroker import CancelResult, JobHandle, JobState
from django_pgbroker.backend import handler
from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models import ArchivedJob, Execution, Job, JobPayload, JobTag, Queue
from django_pgbroker.operations.enqueue import forwarder
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.dev_environment.clones import wait_until
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, task
from tests.http_api import api as http
from tests.limit_enforcement.claimers import wait_for_limited_jobs
from tests.multiple_databases.conftest import MAPPED

pytestmark = pytest.mark.oldest


@dataclass
class Invoice:
    total: Decimal


@pytest.fixture
def report(declare):
    @declare(queue="reports")
    def report(number=0):
        return number * 2

    return report


@pytest.fixture
def local(declare):
    return declare("tests.local")(lambda: None)


@pytest.fixture
def forward(run_until_empty):
    return lambda database="default": run_until_empty("outbox", database=database)


@pytest.fixture
def work(run_until_empty):
    return lambda: run_until_empty("reports", database="jobs")


def live(alias):
    return list(Job.objects.using(alias).order_by("id").values_list("job_type__name", flat=True))


def in_transaction(job, *args, **kwargs):
    with transaction.atomic():
        return job.enqueue(*args, **kwargs)


def test_without_a_transaction_a_job_goes_straight_to_its_database(report, local, work):
    here, there = local.enqueue(), report.enqueue(2)
    assert (live("default"), live("jobs")) == (["tests.local"], ["tests.report"])
    assert (JobHandle(here.id), JobHandle(there.id)) == (here, there)
    work()
    assert JobHandle(str(there.id)).result() == 4


def test_a_handle_follows_a_forwarded_job(report, forward, work):
    handle = JobHandle(in_transaction(report, 21).id)
    assert live("jobs") == []
    assert (handle.status(), handle.job_type()) == (JobState.PENDING, "tests.report")
    forward()
    assert (live("default"), live("jobs")) == ([], ["tests.report"])
    assert handle.status() is JobState.PENDING
    work()
    assert handle.wait(5) == 42


@pytest.mark.parametrize("alias", ["default", "jobs"])
def test_a_rollback_leaves_no_job_in_any_database(report, local, alias):
    with transaction.atomic(alias):
        report.enqueue()
        local.enqueue()
        transaction.set_rollback(True, alias)
    assert live("default") == live("jobs") == []


def test_jobs_are_forwarded_in_both_directions(local, forward):
    with transaction.atomic("jobs"):
        local.enqueue()
    forward("jobs")
    assert (live("default"), live("jobs")) == (["tests.local"], [])


def test_enqueueing_in_a_transaction_does_not_need_the_other_database(report):
    connections["jobs"].close()
    assert in_transaction(report).status() is JobState.PENDING
    assert connections["jobs"].connection is None


def test_wait_refuses_an_uncommitted_job(report):
    with transaction.atomic(), pytest.raises(broker.CannotWait):
        report.enqueue().wait(1)


def test_options_are_kept_and_times_count_from_the_enqueue(report, forward):
    options = {"priority": 7, "max_attempts": 9, "timeout": 11, "tenant": "acme", "correlation_id": "c-1"}
    handle = in_transaction(report.using(delay=600, expires=900, deadline=1200, tags=["a"], **options))
    enqueued_at = Job.objects.get().created_at
    assert broker.jobs_for("a") == [handle]
    forward()
    job = Job.objects.using("jobs").get()
    assert (job.priority, job.max_attempts, job.timeout_seconds, job.tenant.name) == (7, 9, 11, "acme")
    assert JobPayload.objects.using("jobs").get().correlation_id == "c-1"
    times = [time - enqueued_at for time in (job.available_at, job.expires_at, job.deadline_at)]
    assert times == [timedelta(seconds=seconds) for seconds in (600, 900, 1200)]
    assert broker.jobs_for("a") == [JobHandle(job.id)]


@pytest.mark.parametrize("size", [10, 200_000])
def test_typed_encrypted_and_oversize_arguments_arrive(declare, settings, tmp_path, forward, work, *, size):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    keyless = {**MAPPED, "PAYLOAD_STORAGE": "payloads", "TENANCY": True}
    settings.PGBROKER = keyed = {**keyless, "ENCRYPTION_KEYS": [Fernet.generate_key().decode()]}
    seen = []

    @declare(queue="reports", sensitive=["card"], version=3)
    def bill(invoice: Invoice, card: str, text: str, large: float):
        seen.append((invoice, card, text, repr(large), broker.current_tenant()))

    with broker.tenant("acme"):
        in_transaction(bill, Invoice(Decimal("1.50")), "card number", "é" * size, 1e30)
    assert "card number" not in str(list(JobPayload.objects.values()))
    settings.PGBROKER = keyless
    forward()
    settings.PGBROKER = keyed
    work()
    assert seen == [(Invoice(Decimal("1.50")), "card number", "é" * size, "1e+30", "acme")]


def test_a_repeated_delivery_creates_no_second_job(report, forward, work, monkeypatch):
    store, calls = forwarder.store_as_tenants, []

    def lose_the_first_reply(jobs):
        calls.append(store(jobs))
        if len(calls) == 1:
            work()
            raise broker.Retry(after=0)
        return calls[-1]

    monkeypatch.setattr(forwarder, "store_as_tenants", lose_the_first_reply)
    handle = in_transaction(report, 1)
    forward()
    assert (len(calls), live("jobs"), ArchivedJob.objects.using("jobs").count(), handle.result()) == (2, [], 1, 2)


@pytest.mark.parametrize("has_stored", [False, True])
def test_cancel_wins_race_with_forwarding(report, start, monkeypatch, has_stored):
    store, paused, resume = forwarder.store_as_tenants, threading.Event(), threading.Event()

    def pause(jobs):
        if has_stored:
            store(jobs)
        paused.set()
        resume.wait(30)
        return store(jobs)

    monkeypatch.setattr(forwarder, "store_as_tenants", pause)
    handle = in_transaction(report)
    worker = start("outbox", 1, until_empty=True)
    assert paused.wait(30)
    assert handle.status() is JobState.PENDING
    assert handle.cancel() is CancelResult.CANCELLED
    resume.set()
    worker.join()
    assert (live("jobs"), handle.status()) == ([], JobState.CANCELLED)


def test_actions_find_database_by_job_id(report, local, forward):
    forwarded = in_transaction(report)
    forward()
    handles = [forwarded, in_transaction(report), report.enqueue(), local.enqueue()]
    assert broker.edit_job(handles[1].id, {"number": 1}, actor="ops").refusals
    handles.append(broker.clone_job(forwarded.id, actor="ops"))
    assert not broker.cancel_jobs([handle.id for handle in handles], actor="ops").refusals
    assert {handle.status() for handle in handles} == {JobState.CANCELLED}
    assert live("default") == live("jobs") == []


def test_actions_find_database_by_queue(report, local):
    report.enqueue()
    broker.pause_queue("reports", actor="ops")
    assert Queue.objects.using("jobs").get(name="reports").paused_at
    with pytest.raises(broker.InvalidOption, match="'jobs'"):
        broker.move_jobs(local.enqueue().id, "reports", actor="ops")
    broker.purge_queue("reports", actor="ops")
    assert (live("default"), live("jobs")) == (["tests.local"], [])


def test_a_background_action_runs_in_the_database_of_its_jobs(report, forward):
    handle = report.enqueue()
    broker.cancel_jobs(broker.JobFilter(queue="reports"), actor="ops", in_background=True)
    forward("jobs")
    assert handle.status() is JobState.CANCELLED


def test_a_sequence_keeps_its_order_with_and_without_transactions(declare, start, work, rows):
    seen = []

    @declare(queue="reports", sequence_key="{account}")
    def apply(account, number):
        seen.append(number)

    for number in range(0, 12, 2):
        in_transaction(apply.using(priority=number), 1, number)
        apply.enqueue(1, number + 1)
    workers = [start("outbox", 2, until_empty=True) for _ in range(2)]
    wait_for_limited_jobs(rows)
    for worker in workers:
        worker.join()
    work()
    assert seen == list(range(12))


def test_a_debounced_job_gets_the_newest_arguments(declare, forward):
    @declare(queue="reports", debounce=broker.Debounce(600, key="{document}"))
    def index(document, revision): ...

    in_transaction(index, 1, 1)
    index.enqueue(1, 2)
    forward()
    assert JobPayload.objects.using("jobs").get().arguments["revision"] == 2


def test_idempotency_key_applies_to_direct_and_forwarded_jobs(report, forward):
    keyed = report.using(idempotency_key="k")
    first, second = in_transaction(keyed), in_transaction(keyed)
    assert (second, second.is_duplicate) == (first, True)
    keyed.enqueue()
    forward()
    assert live("jobs") == ["tests.report"]


def test_a_refused_job_does_not_affect_its_batch(declare, forward):
    @declare(queue="reports", unique=broker.Unique(on_conflict="raise"))
    def sync(account): ...

    handles = [in_transaction(sync, account) for account in (1, 1, 2)]
    forward()
    assert [handle.status() for handle in handles] == [JobState.PENDING, JobState.DEAD, JobState.PENDING]


def test_a_full_queue_delays_forwarding(report, settings, start, work):
    settings.PGBROKER = {**MAPPED, "QUEUES": {"default": {}, "reports": {"max_pending": 1}}}
    report.enqueue()
    handle = in_transaction(report, 4)
    worker = start("outbox", 1, until_empty=True)
    wait_until(Execution.objects.exists)
    assert (len(live("jobs")), handle.status()) == (1, JobState.PENDING)
    work()
    worker.join()
    work()
    assert handle.result() == 8


def test_enqueue_many_for_several_databases_is_one_transaction(report, local, forward):
    handles = broker.enqueue_many([report.s(), local.s()])
    assert live("jobs") == []
    forward()
    assert [handle.job_type() for handle in handles] == live("jobs") + live("default")


@pytest.mark.parametrize("by_id", [False, True])
def test_dependencies_across_databases_are_refused(report, local, forward, by_id):
    forwarded = in_transaction(report)
    forward()
    in_transit = in_transaction(report)
    pairs = [(local, report.enqueue()), (report, local.enqueue()), (local, forwarded), (local, in_transit)]
    before = live("default"), live("jobs")
    for child, parent in [*pairs, (report, in_transit)]:
        with pytest.raises(broker.ForeignDependency):
            child.using(depends_on=parent.id if by_id else parent).enqueue()
    assert (live("default"), live("jobs")) == before
    assert report.using(depends_on=forwarded.id if by_id else forwarded).enqueue().status() is JobState.BLOCKED


def test_a_callback_cannot_name_another_database(local):
    with pytest.raises(broker.ForeignDependency):
        broker.open_group("nightly", on_completed=local.using(using="jobs").s(), using="default")


@pytest.mark.parametrize("shape", [broker.chain, broker.group])
def test_a_workflow_stays_in_one_database(report, local, shape):
    for steps in ((report.s(), local.s()), (local.s(), report.s())):
        with pytest.raises(broker.ForeignDependency):
            shape(*steps).enqueue()
    with transaction.atomic(), pytest.raises(broker.ForeignDependency):
        shape(report.s(), report.s()).enqueue()
    assert live("default") == live("jobs") == []
    assert shape(report.s(), report.s()).enqueue().using == "jobs"


def released(step):
    return broker.chain(step, step, on_failure="release")


def in_run_group(step):
    with broker.run_group("nightly", tenant="t", on_completed=step) as group:
        group.add(step)
    return broker.find_group("nightly", tenant="t")


def after_signal(step):
    broker.send_signal("paid", tenant="t")
    paid = broker.Dependency({"kind": "signal", "name": "paid"}, deadline=3600)
    return step.using_options(tenant="t", depends_on=paid).enqueue()


TENANT_WORKFLOWS = {
    "chord": lambda step: broker.chord([step, step], step, tenant="t").enqueue(),
    "chord of a group": lambda step: broker.chord(broker.group(step, tenant="t"), step).enqueue(),
    "group": lambda step: broker.group(step | step, broker.group(step), tenant="t").enqueue(),
    "released chain": lambda step: broker.group(released(step), released(broker.group(step)), tenant="t").enqueue(),
    "chain": lambda step: (broker.group(step, tenant="t") | step.using_options(tenant="t")).enqueue(),
    "callback": lambda step: broker.group(on_completed=step, tenant="t").enqueue(),
    "parent": lambda step: broker.chord([step], step, parent=broker.open_group("open", tenant="t")).enqueue(),
    "member": lambda step: broker.chain(step.using_options(group=broker.open_group("open", tenant="t"))).enqueue(),
    "run_group": in_run_group,
    "signal": after_signal,
}


@pytest.mark.parametrize("name", TENANT_WORKFLOWS)
def test_a_workflow_runs_in_the_database_of_its_tenants_queue(local, settings, name):
    settings.PGBROKER = {**MAPPED, "TENANTS": {"t": {"queue": "reports"}}}
    assert TENANT_WORKFLOWS[name](local.s()).using == "jobs"
    assert run_jobs()
    assert live("default") == live("jobs") == []
    assert set(ArchivedJob.objects.using("jobs").values_list("tenant__name", "state")) == {("t", JobState.COMPLETED)}


def test_task_id_is_same_for_caller_context_and_signals(settings, monkeypatch):
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))
    settings.TASKS = {"default": {"BACKEND": BROKER, "QUEUES": ["reports"]}}
    seen = []
    monkeypatch.setattr(handler, "send_signal", lambda name, result: seen.append(result.id))
    result = in_transaction(task(takes_context=True, queue_name="reports")(functions.flaky), 0)
    [run] = run_jobs()
    result.refresh()
    assert [result.return_value[0], *seen] == [result.id] * 3

    clone = broker.clone_job(run.id, actor="test")
    run_jobs()
    assert broker.JobHandle(clone.result()[0]) == clone


@pytest.mark.parametrize("is_forwarded", [False, True])
def test_tags_and_new_keys_reach_the_other_database(declare, forward, is_forwarded):
    tagged = declare("tests.tagged", queue="reports", tags=["a"])(lambda: None)
    unique = declare("tests.unique", queue="reports", unique=True)(lambda number: None)
    with transaction.atomic() if is_forwarded else nullcontext():
        tagged.enqueue()
        unique.enqueue_many([{"number": 1}, {"number": 2}])
    forward()

    assert unique.enqueue(2).is_duplicate
    assert live("jobs") == ["tests.tagged", "tests.unique", "tests.unique"]
    assert JobTag.objects.using("jobs").get().tag == "a"


def test_a_dedicated_database_stores_every_queue(local, settings, forward):
    settings.PGBROKER = {**MAPPED, "QUEUE_DATABASES": {"*": "jobs"}}
    in_transaction(local)
    forward()
    with broker.run_group("nightly") as group:
        group.enqueue(local)
    assert (live("default"), Job.objects.count()) == ([], 2)
    for create in (lambda: broker.open_group("other"), lambda: broker.send_signal("paid")):
        with transaction.atomic(), pytest.raises(broker.ForeignDependency):
            create()


def test_actions_that_name_no_queue_cover_all_databases(report, local):
    report.using(tenant="acme").enqueue()
    local.using(tenant="acme").enqueue()
    assert broker.quarantine_job_type(report.name, actor="ops")
    assert broker.release_job_type(report.name, actor="ops", using="jobs")
    assert broker.set_job_priorities(broker.JobFilter(job_type=report.name), 5, actor="ops").changed == 1
    assert broker.cancel_jobs(broker.JobFilter(tenant="acme"), actor="ops").changed == 2
    with pytest.raises(broker.UnknownJobType):
        broker.cancel_jobs(broker.JobFilter(job_type="misspelt"), actor="ops")


def test_http_api_and_progress_bar_follow_a_forwarded_job(report, settings, forward, work):
    http.configure(settings, "report")
    direct = http.enqueue("report", token="default").json()["id"]
    assert live("jobs") == ["tests.report"]
    assert http.call("POST", f"jobs/{direct}/cancel", token="default").json()["outcome"] == "cancelled"

    handle = in_transaction(report, 21)
    poll = http.bar(handle.id)
    assert poll().json()["state"] == "waiting"
    forward()
    work()

    assert poll().json()["state"] == "completed"
    assert http.call("GET", f"jobs/{handle.id}/result", token="default").json()["result"] == 42
    assert http.call("GET", f"jobs/{handle.id}/result", token="globex").code == "job_not_found"


@pytest.mark.parametrize(("created_by", "is_from_0_3"), [(None, False), ("ada", False), (None, True)])
def test_a_unique_job_can_forward_its_own_next_run(declare, created_by, is_from_0_3):
    @declare(queue="reports", unique=True)
    def poll():
        in_transaction(poll.using(delay=3600, created_by=created_by))
        if is_from_0_3:
            headers = JobPayload.objects.get().headers
            for name in ("parent_id", "has_default_creator"):
                del headers["pgbroker.forward"][name]
            JobPayload.objects.update(headers=headers)
            connection.cursor().execute(SchemaChange("0041_old_shapes", "0041_old_shapes").sql)
        raise broker.Snooze(3600)

    first = poll.enqueue()
    run_jobs()

    assert Job.objects.using("jobs").exclude(id=first.id).get().state == JobState.BLOCKED


@pytest.mark.filterwarnings("ignore::RuntimeWarning")
def test_a_forwarded_creator_that_looks_like_a_job_is_plain_text(declare, forward):
    poll = declare("tests.poll", queue="reports", unique=True)(lambda: None)
    first = poll.enqueue()
    in_transaction(poll.using(delay=3600, created_by=f"job {first.id}"))
    forward()

    assert (live("default"), live("jobs")) == ([], ["tests.poll"])


@pytest.mark.parametrize("keep", ["all", "failures", "none"])
@pytest.mark.parametrize("in_worker", [True, False])
def test_a_forwarding_job_keeps_no_more_than_its_job(declare, forward, keep, in_worker):
    job = declare("tests.note", queue="reports", keep=keep)(lambda text: None)
    with transaction.atomic():
        handle = job.enqueue("private")

    forward() if in_worker else run_jobs("pgbroker.forward.jobs")

    assert ("private" in str(list(ArchivedJob.objects.values()))) == (keep == "all")
    assert JobPayload.objects.using("jobs").get().arguments == {"text": "private"}
    assert handle.status() is JobState.PENDING
    handle.cancel()
    assert handle.status() is JobState.CANCELLED


def test_an_emptied_forwarding_job_creates_no_job_without_arguments(declare, monkeypatch):
    job = declare("tests.note", queue="reports", keep="failures")(lambda text="": None)
    with transaction.atomic():
        job.enqueue("private")
    store = forwarder._store

    def store_and_cancel(jobs):
        store(jobs)
        with connection.cursor() as cursor:
            cursor.execute("update pgbroker.job set cancel_requested_at = now()")

    monkeypatch.setattr(forwarder, "_store", store_and_cancel)
    run_jobs("pgbroker.forward.jobs")
    Job.objects.using("jobs")._raw_delete("jobs")

    broker.redrive_jobs(broker.JobFilter(states=("cancelled",)), actor="ops")
    run_jobs(raise_errors=False)

    assert "already forwarded" in ArchivedJob.objects.get(state=JobState.DEAD).reason
    assert not Job.objects.using("jobs").exists()
