"""A job keeps its values through every way into the queue and every way into the archive.

The columns are read from the database, so a new column fails these tests until it is listed below.
"""

from uuid import uuid4

import pytest
from django.db import connection, transaction
from psycopg.rows import dict_row

import django_pgbroker as broker
from django_pgbroker import JobState
from django_pgbroker.domain.internal_headers import RETRY_HEADER, SCHEDULE_HEADER
from django_pgbroker.domain.records import AttemptResult, ErrorRecord
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Job, JobPayload, JobProgress, JobStep
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.atomic_jobs import JobTransaction, complete_job
from django_pgbroker.store.claim import claim_one_job
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.waiting_jobs import expire_jobs
from operations.jobs import note

ARGUMENTS = {"text": "hello"}
SCHEDULE_OPTIONS = {"queue": "round-trip", "priority": 17, "max_attempts": 9, "timeout": 7}
OPTIONS = {
    **SCHEDULE_OPTIONS,
    "tenant": "acme",
    "correlation_id": "order-1",
    "created_by": "olga",
    "retry": broker.Constant(5),
}
TIMES = {"expires": 3600, "deadline": 7200}
DERIVED = {"expires_in": 3600, "deadline_in": 7200, "is_in_order": True, "is_member": False}
NO_TIMES = {"expires_in": None, "deadline_in": None}
ERROR = ErrorRecord("shop.Declined", "No funds.", None, 12345)

LIVE = "pgbroker.job join pgbroker.job_payload on job_id = id"

#: Set by django_pgbroker while the job is live, and not archived.
LIVE_ONLY = {
    "job_id", "claim_order", "expires_at", "deadline_at", "lease_token", "leased_at", "lease_expires_at", "started_at",
    "transaction_id", "succeeded_token", "snooze_cause",
    "worker_id", "sequence_id", "parked_on", "parked_reason", "fair_tenant_id", "limit_ids", "unmet", "lapses",
    "suspicion",
    "snoozes", "is_tracked", "cancel_requested_at", "cancel_requested_by", "cancel_reason",
}  # fmt: skip

#: Archived unchanged, but not given as an option.
ASSIGNED = {"id", "created_at", "available_at", "run_group_id"}

#: The default archived values. Each way out can override them.
ARCHIVED_DEFAULTS = {
    "attempt": 4, "deaths": 2, "interruptions": 1, "progress": {"done": 3, "total": 8, "stage": "copy"},
    "reason": None, "result": None, "fingerprint": None, "error_class": None, "error_message": None, "culprit_id": None,
}  # fmt: skip
COMPLETED = {
    "state": JobState.COMPLETED,
    "attempt": 5,
    "result": {"ok": 1},
    "reason": "done",
    "progress": {"done": 8, "total": 8, "stage": "copy"},
}


def read(gateway, query, *params):
    return gateway.connection.cursor(row_factory=dict_row).execute(query, params).fetchone()


def claim(gateway, job_id):
    return claim_one_job(gateway, job_id, worker_id=1, lease_seconds=60).lease_token


def signature():
    return note.using(**OPTIONS, **TIMES).s(**ARGUMENTS)


# Each way in returns the job's ID and the columns in which it differs from an enqueue with OPTIONS.


def by_enqueue(gateway):
    return note.using(**OPTIONS).enqueue(**ARGUMENTS).id, NO_TIMES


def by_timed_enqueue(gateway):
    return broker.enqueue("tests.note", ARGUMENTS, **OPTIONS, **TIMES).id, {}


def by_signature(gateway):
    return signature().enqueue().id, {}


def by_enqueue_many(gateway):
    return broker.enqueue_many([signature(), signature()])[1].id, {}


def by_canvas(gateway):
    broker.group(signature(), signature(), tenant="acme").enqueue()
    return Job.objects.latest("id").id, {"is_member": True}


def by_run_group(gateway):
    with broker.run_group(f"batch-{uuid4()}", tenant="acme") as group:
        return note.using(**OPTIONS, **TIMES, group=group).enqueue(**ARGUMENTS).id, {"is_member": True}


def by_schedule(gateway):
    definition = {"job": "tests.note", "arguments": ARGUMENTS, "cron": "0 0 1 1 *", "tz": "UTC"}
    name = f"yearly-{uuid4()}"
    broker.create_schedule(name, {**definition, **SCHEDULE_OPTIONS, **TIMES}, tenant="acme", actor="olga")
    handle = broker.run_schedule_now(name, tenant="acme", actor="olga")
    return handle.id, {"correlation_id": None, "created_by": f"schedule {name}", "headers": [SCHEDULE_HEADER]}


def by_clone(gateway):
    original, _ = by_signature(gateway)
    return broker.clone_job(original, actor="ivan").id, {"created_by": "ivan", **NO_TIMES}


def by_clone_of_an_atomic_job(gateway):
    original, _ = by_signature(gateway)
    atomic_completed(gateway, original)
    return broker.clone_job(original, actor="ivan").id, {"created_by": "ivan", **NO_TIMES}


def by_redrive(gateway):
    job_id, _ = by_signature(gateway)
    dead(gateway, job_id)
    broker.redrive_jobs([job_id], actor="ivan")
    return job_id, NO_TIMES


# Each way out returns the archived columns in which it differs from ENDING.


def completed(gateway, job_id):
    token = claim(gateway, job_id)
    result = AttemptResult(job_id, token, Outcome.COMPLETED, JobState.COMPLETED, result='{"ok": 1}', reason="done")
    acknowledge_jobs(gateway, [result])
    return COMPLETED


def atomic_completed(gateway, job_id):
    token = claim(gateway, job_id)
    result = AttemptResult(job_id, token, Outcome.COMPLETED, JobState.COMPLETED, result='{"ok": 1}', reason="done")
    with transaction.atomic():
        marked = JobTransaction(connection, token)
        marked.begin()
        complete_job(CallerGateway(), result, marked.marker)
    return COMPLETED


def dead(gateway, job_id):
    acknowledge_jobs(
        gateway, [AttemptResult(job_id, claim(gateway, job_id), Outcome.FAILED, JobState.DEAD, error=ERROR)]
    )
    return {
        "state": JobState.DEAD,
        "attempt": 5,
        "fingerprint": ERROR.fingerprint,
        "error_class": ERROR.error_class,
        "error_message": ERROR.message,
    }


def cancelled(gateway, job_id):
    broker.cancel_job(job_id, actor="ivan", reason="obsolete")
    return {"state": JobState.CANCELLED, "reason": "cancelled by ivan: obsolete"}


def expired(gateway, job_id):
    gateway.connection.execute("update pgbroker.job set expires_at = created_at where id = %s", [job_id])
    expire_jobs(gateway, 10)
    return {"state": JobState.EXPIRED, "reason": "not retried before it expired"}


def cancelled_as_a_dependent(gateway, job_id):
    gateway.connection.execute("update pgbroker.job set state = %s where id = %s", [int(JobState.BLOCKED), job_id])
    gateway.execute("cancel_dependents", {"ids": [job_id], "culprits": [77], "reasons": ["job 77 is dead"]})
    return {"state": JobState.CANCELLED, "reason": "job 77 is dead", "culprit_id": 77}


def discarded(gateway, job_id):
    dead_fields = dead(gateway, job_id)
    broker.discard_jobs([job_id], actor="ivan", reason="obsolete")
    return {**dead_fields, "state": JobState.CANCELLED, "reason": "discarded by ivan: obsolete"}


WAYS_IN = [
    by_enqueue, by_timed_enqueue, by_signature, by_enqueue_many, by_canvas, by_run_group, by_schedule, by_clone,
    by_clone_of_an_atomic_job, by_redrive,
]  # fmt: skip
WAYS_OUT = [completed, atomic_completed, dead, cancelled, expired, cancelled_as_a_dependent, discarded]


def given_columns(gateway):
    """The values that ``OPTIONS`` and the job type store. None of them is a default."""
    ids = read(
        gateway,
        "select tenant.id as tenant_id, queue.id as queue_id, job_type.id as job_type_id"
        " from pgbroker.tenant, pgbroker.queue, pgbroker.job_type"
        " where (tenant.name, queue.name, job_type.name) = ('acme', 'round-trip', 'tests.note')",
    )
    return {
        **ids,
        "priority": 17,
        "max_attempts": 9,
        "timeout_seconds": 7,
        "version": 3,
        "arguments": ARGUMENTS,
        "headers": [RETRY_HEADER],
        "correlation_id": "order-1",
        "created_by": "olga",
    }


def read_live(gateway, job_id):
    """The job and its payload. ``expires_at`` is text, because Python has no infinite time."""
    columns = [column.name for column in gateway.connection.execute(f"select * from {LIVE} limit 0").description]
    selected = ", ".join(f"{name}::text" if name == "expires_at" else name for name in columns)
    return read(gateway, f"select {selected} from {LIVE} where id = %s", job_id)


def read_derived(gateway, job_id):
    return read(
        gateway,
        "select extract(epoch from nullif(expires_at, 'infinity') - created_at)::int as expires_in,"
        " extract(epoch from deadline_at - created_at)::int as deadline_in, run_group_id is not null as is_member,"
        " claim_order = available_at - priority * ageing_seconds * interval '1 second' as is_in_order"
        " from pgbroker.job, lateral (select ageing_seconds from pgbroker.queue where id = queue_id) as queue"
        " where id = %s",
        job_id,
    )


def add_history(gateway, job_id):
    """Give the job the counters, progress and step of earlier attempts."""
    for query in (
        "update pgbroker.job set attempt = 4, deaths = 2, interruptions = 1, is_tracked = true where id = %s",
        "insert into pgbroker.job_progress (job_id, lease_token, done, total, stage, updated_at)"
        " values (%s, 1, 3, 8, 'copy', now())",
        "insert into pgbroker.job_step (job_id, name, lease_token, result, finished_at)"
        " values (%s, 'download', 1, 'null', now())",
    ):
        gateway.connection.execute(query, [job_id])


@pytest.mark.parametrize("way_in", WAYS_IN)
def test_every_column_survives(gateway, way_in):
    # The ways out share a test because resetting the database takes longer than a round trip.
    for way_out in WAYS_OUT:
        job_id, differences = way_in(gateway)
        given = given_columns(gateway)
        live = read_live(gateway, job_id)
        assert set(live) == {*given, *ASSIGNED, *LIVE_ONLY, "state", "attempt", "deaths", "interruptions"}

        stored = {name: live[name] for name in given} | {"headers": list(live["headers"])}
        assert stored | read_derived(gateway, job_id) == given | DERIVED | differences

        add_history(gateway, job_id)
        dead_fields = way_out(gateway, job_id)

        archived = read(gateway, "select * from pgbroker.archived_job where id = %s", job_id)
        assert archived.pop("finished_at") >= live["created_at"]
        assert archived == {name: live[name] for name in (*given, *ASSIGNED)} | ARCHIVED_DEFAULTS | dead_fields, (
            way_out.__name__
        )
        assert not Job.objects.filter(id=job_id).exists()
        assert not JobPayload.objects.filter(job_id=job_id).exists()
        assert not JobProgress.objects.filter(job_id=job_id).exists()
        assert JobStep.objects.filter(job_id=job_id).exists() == (way_out is dead), way_out.__name__
