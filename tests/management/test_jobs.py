"""The actions of ``pgbroker_jobs``, by ID and by filter: dry runs, confirmation, permissions and refusals."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job
from tests import factories
from tests.management.commands import FakeStdin, jobs, make_job, make_user
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def empty(broker_database: None) -> None:
    """Start every test with empty tables."""


def state_of(job: object) -> JobState:
    found = Job.objects.filter(pk=job.pk).first() or ArchivedJob.objects.get(pk=job.pk)
    return JobState(found.state)


#: The subcommand with its options, the job's state before and after, the audited action, and the permission.
ACTIONS = [
    (["cancel"], JobState.PENDING, JobState.CANCELLED, "job.cancel", "cancel_job"),
    (["retry"], JobState.SCHEDULED, JobState.PENDING, "job.retry", "retry_job"),
    (["run-now"], JobState.SCHEDULED, JobState.PENDING, "job.run_now", "run_job_now"),
    (["release"], JobState.PARKED, JobState.PENDING, "job.release", "release_job"),
    (["discard"], JobState.DEAD, JobState.CANCELLED, "job.discard", "discard_job"),
    (["postpone", "--until", "2h"], JobState.PENDING, JobState.SCHEDULED, "job.postpone", "postpone_job"),
    (["move", "--to", "other"], JobState.PENDING, JobState.PENDING, "job.move", "move_job"),
    (["priority", "--to", "-5"], JobState.PENDING, JobState.PENDING, "job.set_priority", "set_job_priority"),
]
each_action = pytest.mark.parametrize(
    ("arguments", "before", "after", "action", "permission"),
    ACTIONS,
    ids=lambda value: value[0] if isinstance(value, list) else "",
)


@each_action
def test_action_on_one_id_needs_no_confirmation_and_is_audited(arguments, before, after, action, permission):
    factories.QueueFactory(name="other")
    job = make_job(before)

    ran = jobs(*arguments, str(job.pk), "--reason", "because", "--json")

    assert ran.status == 0, ran.error
    assert (ran.json["verb"], ran.json["changed"], ran.json["ids"]) == (action, 1, [job.pk])
    assert state_of(job) is after
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.source, entry.reason) == (action, "command", "because")
    assert entry.actor.startswith("system (")


@each_action
def test_dry_run_reports_the_changes_without_making_them(arguments, before, after, action, permission):
    factories.QueueFactory(name="other")
    job = make_job(before)

    for selection in ([str(job.pk)], ["--type", job.job_type.name]):
        ran = jobs(*arguments, *selection, "--dry-run")
        assert (ran.status, ran.rows) == (0, [[str(job.pk), "would change", ""]]), ran.error
        assert jobs(*arguments, *selection, "--dry-run", "--json").json["is_dry_run"] is True

    assert state_of(job) is before
    assert not AuditEntry.objects.exists()


@each_action
def test_a_user_without_the_permission_is_refused_and_nothing_is_audited(arguments, before, after, action, permission):
    factories.QueueFactory(name="other")
    job = make_job(before)
    make_user("ada")

    ran = jobs(*arguments, str(job.pk), "--as", "ada")

    assert ran.status == 4
    assert f"django_pgbroker.{permission}" in ran.error
    assert state_of(job) is before
    assert not AuditEntry.objects.exists()


@each_action
def test_user_with_permission_succeeds_and_is_audited(arguments, before, after, action, permission):
    factories.QueueFactory(name="other")
    job = make_job(before)
    make_user("ada", permission)

    assert jobs(*arguments, "--type", job.job_type.name, "--as", "ada", "--yes").status == 0

    assert state_of(job) is after
    assert AuditEntry.objects.get().actor == "ada"


@each_action
def test_a_job_in_another_state_is_refused_with_the_reason(arguments, before, after, action, permission):
    factories.QueueFactory(name="other")
    job = make_job(JobState.COMPLETED)

    ran = jobs(*arguments, str(job.pk))

    assert ran.status == 5
    assert ran.rows[0][:2] == [str(job.pk), "refused"]
    assert "completed" in ran.rows[0][2]


def test_partial_success_reports_each_refusal():
    job, ended = make_job(JobState.PENDING), make_job(JobState.COMPLETED)

    ran = jobs("cancel", str(job.pk), str(ended.pk), "999", "--yes", "--json")

    assert ran.status == 3
    assert (ran.json["changed"], ran.json["refused"]) == (1, 2)
    assert {each["id"]: each["kind"] for each in ran.json["refusals"]} == {ended.pk: "finished", 999: "not found"}
    assert "2 refused" in ran.error


def test_refusals_are_printed_as_a_table_on_a_terminal():
    job = make_job(JobState.PENDING)

    ran = jobs("cancel", str(job.pk), "999", "--yes", terminal=True)

    assert ran.status == 3
    assert len(ran.out.splitlines()) == 2
    assert ran.out.splitlines()[1].startswith("999 ")
    assert numbers_in(ran.error) == [job.pk, 1]


def test_cancellation_of_a_running_job_is_requested_once():
    job = make_job(JobState.RUNNING)

    first, second = jobs("cancel", str(job.pk), terminal=True), jobs("cancel", str(job.pk), terminal=True)

    assert (first.status, second.status) == (0, 0)
    assert mentions(first.out, job.pk)
    assert second.out not in ("", first.out)
    assert Job.objects.get().cancel_requested_at is not None
    assert AuditEntry.objects.count() == 1
    assert "cancel" in jobs("list").out


def test_multiple_jobs_require_yes_without_a_terminal():
    first, second = make_job(JobState.PENDING), make_job(JobState.PENDING)

    for selection in ([str(first.pk), str(second.pk)], ["--queue", "default"]):
        ran = jobs("cancel", *selection)
        assert ran.status == 4
        assert "--yes" in ran.error
    assert Job.objects.count() == 2
    assert jobs("cancel", str(first.pk), str(second.pk), "--yes").status == 0
    assert not Job.objects.exists()


@pytest.mark.parametrize(("answer", "left"), [("y\n", 0), ("YES\n", 0), ("n\n", 2), ("\n", 2), ("", 2)])
def test_prompt_shows_the_count_and_honours_the_answer(monkeypatch, answer, left):
    make_job(JobState.PENDING), make_job(JobState.PENDING)
    monkeypatch.setattr("sys.stdin", FakeStdin(answer))

    ran = jobs("cancel", "--queue", "default", terminal=True)

    assert numbers_in(ran.error)[0] == 2
    assert "[y/N]" in ran.error
    assert Job.objects.count() == left
    assert ran.status == (4 if left else 0)
    assert AuditEntry.objects.exists() is not bool(left)


def test_no_prompt_when_nothing_matches(monkeypatch):
    monkeypatch.setattr("sys.stdin", FakeStdin("y\n"))
    factories.QueueFactory()

    ran = jobs("cancel", "--queue", "default", terminal=True)

    assert ran.status == 5
    assert "[y/N]" not in ran.error
    assert ran.error


def test_filters_are_combined():
    mail = factories.QueueFactory(name="mail")
    wanted = make_job(JobState.DEAD, queue=mail, error_message="Connection REFUSED by peer")
    make_job(JobState.DEAD, error_message="connection refused")
    make_job(JobState.DEAD, queue=mail)
    make_job(JobState.CANCELLED, queue=mail, error_message="connection refused")

    ran = jobs("discard", "--state", "dead", "--queue", "mail", "--error", "connection refused", "--yes", "--json")

    assert ran.json["ids"] == [wanted.pk]


def test_dead_letters_can_be_retried_by_id_but_not_by_filter():
    dead = make_job(JobState.DEAD)
    refused = jobs("retry", "--state", "dead", "--yes")
    assert refused.code == "invalid_option"
    assert mentions(refused.error, "dead", "scheduled")
    assert jobs("retry", str(dead.pk)).status == 0
    assert state_of(dead) is JobState.PENDING


def test_durations_in_time_filters_count_back_from_now():
    now = timezone.now()
    old, new = (make_job(JobState.PENDING, created_at=now - timedelta(hours=hours)) for hours in (5, 1))

    assert jobs("cancel", "--created-before", "2h", "--yes", "--json").json["ids"] == [old.pk]
    assert jobs("cancel", "--created-after", "2h", "--dry-run", "--json").json["ids"] == [new.pk]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["cancel"], ["--queue"]),
        (["cancel", "7", "--queue", "default"], ["filter"]),
        (["cancel", "zero"], ["'zero'"]),
        (["cancel", "0"], ["'0'"]),
        (["cancel", "9223372036854775808"], [2**63]),
        (["cancel", "--state", "sleeping"], ["sleeping"]),
        (["cancel", "--state", "dead", "--yes"], ["invalid_option", "dead"]),
        (["cancel", "--queue", "nowhere", "--yes"], ["unknown_queue", "nowhere"]),
        (["cancel", "--queue", "a b", "--yes"], ["invalid_name", "a b"]),
        (["cancel", "7", "--as", "nobody"], ["'nobody'"]),
        (["cancel", "7", "--reason", "x" * 201], ["invalid_option", "reason", 200]),
        (["cancel", "7", "--database", "nowhere"], ["DATABASES", "nowhere"]),
        (["move", "7", "--to", "nowhere"], ["unknown_queue", "nowhere"]),
        (["priority", "7", "--to", "1000"], ["priority", 1000]),
        (["priority", "7", "--to", "sometime"], ["priority", "sometime"]),
        (["postpone", "7", "--until", "2020-01-01T00:00Z"], ["invalid_option", "run_at"]),
        (["edit", "7", "--arguments", "[1]"], ["--arguments", "JSON"]),
        (["edit", "7", "--arguments", "{"], ["--arguments", "JSON"]),
        (["edit", "7", "--arguments", '{"a": NaN}'], ["NaN"]),
        (["list", "--limit", "0"], ["--limit", "'0'"]),
        (["list", "--error", "x"], ["finished"]),
        (["list", "--state", "dead", "--state", "pending"], ["invalid_option", "unfinished"]),
        (["list", "--type", "no.such"], ["unknown_job_type", "no.such"]),
    ],
)
def test_invalid_arguments_give_a_specific_error(arguments, expected):
    ran = jobs(*arguments)

    assert ran.status == 1
    assert mentions(f"{ran.code} {ran.error}", *expected)


def test_large_action_runs_as_a_background_job(monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.actions.job_selection.MAX_FOREGROUND_JOBS", 2)
    for _ in range(3):
        make_job(JobState.PENDING)

    tried = jobs("cancel", "--queue", "default", "--dry-run", terminal=True)
    assert (tried.status, numbers_in(tried.out)) == (0, [3])
    assert Job.objects.count() == 3

    ran = jobs("cancel", "--queue", "default", "--yes", terminal=True)
    helper = Job.objects.latest("pk")
    assert ran.status == 0
    assert f"pgbroker_jobs show {helper.pk}" in ran.out
    assert helper.job_type.name == "pgbroker.change_jobs"
    assert Job.objects.count() == 4


def test_foreground_runs_a_large_action_immediately(monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.actions.job_selection.MAX_FOREGROUND_JOBS", 2)
    for _ in range(3):
        make_job(JobState.PENDING)

    assert jobs("cancel", "--queue", "default", "--yes", "--foreground", "--json").json["changed"] == 3
    assert not Job.objects.exists()
