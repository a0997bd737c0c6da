"""Bulk actions change exactly the jobs that match a ``JobFilter``, in batches."""

from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.utils import timezone

from django_pgbroker import InvalidOption, UnknownQueue, pause_queue
from django_pgbroker.domain import actions
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job
from django_pgbroker.operations.actions.job_selection import MAX_FOREGROUND_JOBS, preview_jobs
from django_pgbroker.operations.actions.jobs import (
    cancel_jobs,
    discard_jobs,
    edit_job,
    postpone_jobs,
    purge_queue,
    redrive_jobs,
    retry_jobs,
    run_jobs_now,
    set_job_priorities,
)
from tests.factories import ArchivedJobFactory, JobFactory, WorkerFactory
from tests.maintenance.connections import rows
from tests.messages import mentioning, mentions
from tests.operations.job_actions.bulk_rows import add_dead_letters, add_waiting_jobs

__all__ = ["rows"]

HOUR = timedelta(hours=1)


def dead(**more):
    return ArchivedJobFactory(dead=True, **more).pk


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("chosen", "matching", "other"),
    [
        ({"queue": "mail"}, {"queue__name": "mail"}, {"queue__name": "other"}),
        ({"job_type": "a.b"}, {"job_type__name": "a.b"}, {"job_type__name": "a.c"}),
        ({"tenant": "acme"}, {"tenant__name": "acme"}, {"tenant__name": "other"}),
        ({"error_class": "KeyError"}, {"error_class": "KeyError"}, {"error_class": "LookupError"}),
        ({"error_class": "KeyError"}, {"error_class": "builtins.KeyError"}, {"error_class": "shop.MonkeyError"}),
        ({"error_class": "a.KeyError"}, {"error_class": "a.KeyError"}, {"error_class": "b.KeyError"}),
        ({"error": "100% OFF_"}, {"error_message": "got 100% off_ today"}, {"error_message": "got 100x offx"}),
        ({"fingerprint": f"{77:016x}"}, {"fingerprint": 77}, {"fingerprint": 78}),
        ({"fingerprint": 77, "queue": "mail"}, {"fingerprint": 77, "queue__name": "mail"}, {"fingerprint": 77}),
        ({"created_after": -HOUR}, {"created_at": -HOUR / 2}, {"created_at": -HOUR * 2}),
        ({"created_before": -HOUR}, {"created_at": -HOUR * 2}, {"created_at": -HOUR / 2}),
        ({"finished_after": -HOUR}, {"finished_at": -HOUR / 2}, {"finished_at": -HOUR * 2}),
        ({"finished_before": -HOUR}, {"finished_at": -HOUR * 2}, {"finished_at": -HOUR / 2}),
    ],
    ids=lambda value: next(iter(value), ""),
)
def test_each_filter_field_selects_matching_jobs(chosen, matching, other):
    now = timezone.now()

    def at(fields):
        return {name: now + value if isinstance(value, timedelta) else value for name, value in fields.items()}

    wanted, unwanted = dead(**at(matching)), dead(**at(other))
    report = redrive_jobs(JobFilter(**at(chosen)), actor="ada")
    assert (report.changed, report.ids, report.background_job_id) == (1, (wanted,), None)
    assert ArchivedJob.objects.get().pk == unwanted


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("action", "states"),
    [
        (cancel_jobs, {JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED}),
        (retry_jobs, {JobState.SCHEDULED}),
        (redrive_jobs, {JobState.DEAD}),
        (discard_jobs, {JobState.DEAD}),
        (run_jobs_now, {JobState.SCHEDULED}),
    ],
)
def test_filter_without_states_defaults_to_waiting_jobs_or_dead_letters(action, states):
    for state in JobState:
        if state.is_finished:
            ArchivedJobFactory(state=state)
        elif state is not JobState.RUNNING:
            JobFactory(state=state, attempt=1)
    assert action(JobFilter(queue="default"), actor="ada").changed == len(states)


@pytest.mark.django_db
def test_retry_by_filter_skips_jobs_that_were_never_attempted():
    retry = JobFactory(scheduled=True, attempt=1).pk
    JobFactory(scheduled=True)
    assert retry_jobs(JobFilter(queue="default"), actor="ada").ids == (retry,)


@pytest.mark.django_db
def test_states_narrow_the_filter():
    jobs = {state: JobFactory(state=state).pk for state in (JobState.PENDING, JobState.SCHEDULED)}
    assert cancel_jobs(JobFilter(states=("scheduled",)), actor="ada").ids == (jobs[JobState.SCHEDULED],)


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: cancel_jobs(JobFilter(states=("dead",)), actor="a"), mentioning("job.cancel", "dead")),
        (
            lambda: retry_jobs(JobFilter(states=("dead",)), actor="a"),
            mentioning("job.retry", "dead"),
        ),
        (lambda: redrive_jobs(JobFilter(), actor="a"), mentioning("states=('dead',)")),
        (lambda: cancel_jobs(JobFilter(), actor="a"), mentioning("states=", "pending")),
        (lambda: cancel_jobs(JobFilter(tried="yes"), actor="a"), mentioning("tried")),
        (lambda: cancel_jobs(7), mentioning("actor")),
        (lambda: cancel_jobs(JobFilter(error="x"), actor="a"), mentioning("error", "states")),
        (lambda: cancel_jobs(JobFilter(states=("pendign",)), actor="a"), mentioning("pendign", "pending")),
        (
            lambda: JobFilter(created_after=timezone.now().replace(tzinfo=None)),
            mentioning("created_after", "make_aware"),
        ),
        *((lambda text=text: JobFilter(search=text), "search") for text in ("", '""', 'x " "', 'type:""', "a\x00")),
        (lambda: JobFilter(error="a\x00"), mentioning("error")),
        (lambda: JobFilter(fingerprint="xyz"), mentioning("fingerprint", "xyz")),
        (lambda: JobFilter(fingerprint=77, states=("cancelled",)), mentioning("fingerprint", "dead")),
        (lambda: cancel_jobs(JobFilter(fingerprint=77), actor="a"), mentioning("fingerprint", "states")),
        (lambda: retry_jobs(JobFilter(fingerprint=77), actor="a"), mentioning("fingerprint", "states")),
        (
            lambda: JobFilter(created_after=timezone.now(), created_before=timezone.now() - HOUR),
            mentioning("created_after", "created_before"),
        ),
        (lambda: JobFilter.from_json({"queu": "x"}), mentioning("queu", "queue")),
        (lambda: cancel_jobs("7", actor="a"), mentioning("'7'", "JobFilter")),
        (lambda: cancel_jobs([1, "2"], actor="a"), mentioning("job_id", "'2'")),
        (lambda: cancel_jobs(range(1, 20_000), actor="a"), mentioning("10,000", "JobFilter")),
        (lambda: cancel_jobs([1], actor="a", in_background=True), mentioning("in_background")),
        (lambda: cancel_jobs(JobFilter(queue="default"), actor=7), mentioning("actor", 7)),
        (lambda: redrive_jobs(JobFilter(queue="default"), per_second=0, actor="a"), "per_second"),
        (lambda: postpone_jobs(1, actor="a"), mentioning("delay", "run_at")),
        (lambda: postpone_jobs(1, run_at=timezone.now() - HOUR, actor="a"), mentioning("run_at", "run_jobs_now")),
        (lambda: edit_job(JobFilter(), {}, actor="a"), "job_id"),
    ],
)
def test_invalid_input_is_rejected_before_any_change(call, message):
    JobFactory()
    dead()
    with pytest.raises(InvalidOption, match=message):
        call()
    assert (Job.objects.count(), ArchivedJob.objects.count(), AuditEntry.objects.count()) == (1, 1, 0)


@pytest.mark.django_db
def test_unknown_queue_error_suggests_closest_name():
    JobFactory(queue__name="mail")
    with pytest.raises(UnknownQueue, match=mentioning("mial", "mail")):
        cancel_jobs(JobFilter(queue="mial"), actor="ada")
    with pytest.raises(UnknownQueue):
        purge_queue("mial", actor="ada")


def test_background_action_reports_why_it_would_not_run(broker_database, rows):
    def ask():
        return redrive_jobs(JobFilter(queue="default"), in_background=True, actor="ada").blocked_reason

    rows.queue("default")
    assert mentions(ask(), "worker", "default")
    WorkerFactory(queues={"default": 1})
    assert ask() == ""
    pause_queue("default", actor="ada")
    assert mentions(ask(), "paused", "default")


@pytest.mark.django_db
def test_purge_removes_only_pending_jobs_of_one_queue():
    pending = JobFactory(queue__name="mail").pk
    others = {JobFactory(queue__name="mail", state=state).pk for state in (2, 3, 4)} | {JobFactory().pk}
    report = purge_queue("mail", actor="ada", reason="spam")
    assert report.ids == (pending,)
    assert set(Job.objects.values_list("pk", flat=True)) == others
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.target["filter"]) == ("queue.purge", {"states": ["pending"], "queue": "mail"})


def test_filter_spans_windows_and_batches_without_touching_other_jobs(broker_database, rows):
    first, _ = add_dead_letters(rows, 300, queue="mail")
    add_dead_letters(rows, 45_000, queue="other")
    _, last = add_dead_letters(rows, 900, queue="mail")

    assert preview_jobs(actions.REDRIVE_JOB, JobFilter(queue="mail"))[1].count == 1_200
    report = redrive_jobs(JobFilter(queue="mail"), actor="ada")

    assert (report.changed, report.refused) == (1_200, 0)
    assert (report.ids[0], len(report.ids)) == (first, 1_000)
    assert Job.objects.count() == 1_200
    assert ArchivedJob.objects.count() == 45_000
    entries = AuditEntry.objects.order_by("id")
    assert sum(entry.count for entry in entries) == 1_200
    assert max(entry.count for entry in entries) <= 500
    assert entries.last().target["jobs"][-1] == last


def test_count_stops_at_the_limit(broker_database, rows):
    add_dead_letters(rows, 2_500)
    few = preview_jobs(actions.REDRIVE_JOB, JobFilter(queue="default"), rows=11)[1]
    many = preview_jobs(actions.REDRIVE_JOB, JobFilter(queue="default"), most=2_500)[1]
    assert (few.count, few.is_exact) == (11, False)
    assert (many.count, many.is_exact) == (2_500, True)


def test_large_action_runs_in_background_unless_disabled(broker_database, rows):
    add_waiting_jobs(rows, MAX_FOREGROUND_JOBS + 1)
    report = set_job_priorities(JobFilter(queue="default"), 50, actor="ada")
    assert (report.changed, AuditEntry.objects.count()) == (0, 0)
    [bulk] = Job.objects.filter(job_type__name="pgbroker.change_jobs")
    assert (bulk.pk, bulk.priority) == (report.background_job_id, 100)

    report = set_job_priorities(JobFilter(queue="default"), 50, actor="ada", in_background=False)
    assert (report.changed, report.background_job_id) == (MAX_FOREGROUND_JOBS + 2, None)


def test_action_ignores_jobs_that_arrive_after_it_starts(broker_database, rows, observer):
    """A redriven job that immediately dies again must not be redriven forever."""
    [first, _] = add_dead_letters(rows, 3)
    rows.run("update pgbroker.archived_job set finished_at = now() + interval '1 h' where id = %s", first)
    assert redrive_jobs(JobFilter(queue="default"), actor="ada").changed == 2
    assert observer.value("select id from pgbroker.archived_job") == first


def test_bulk_action_rolls_back_with_callers_transaction(broker_database, rows):
    add_waiting_jobs(rows, 700)
    with transaction.atomic():
        assert cancel_jobs(JobFilter(states=("pending",)), actor="ada").changed == 700
        transaction.set_rollback(True)
    assert (Job.objects.count(), AuditEntry.objects.count()) == (700, 0)


def test_failed_action_keeps_callers_writes(broker_database, rows):
    job = JobFactory()
    rows.run("alter table pgbroker.audit_entry add constraint no_ada check (actor <> 'ada')")
    try:
        with transaction.atomic():
            JobFactory(queue__name="kept")
            with pytest.raises(Exception, match="no_ada"):
                cancel_jobs(job.pk, actor="ada")
            assert cancel_jobs(job.pk, actor="grace").changed == 1
    finally:
        rows.run("alter table pgbroker.audit_entry drop constraint no_ada")
    assert Job.objects.get().queue.name == "kept"


def test_action_works_in_raw_transaction(broker_database):
    job = JobFactory()
    with connection.cursor() as cursor:
        cursor.execute("begin")
        assert cancel_jobs(job.pk, actor="ada").changed == 1
        cursor.execute("rollback")
    assert Job.objects.get().pk == job.pk
