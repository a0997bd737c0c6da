"""The single-job actions of ``pgbroker_jobs``: edit, clone and enqueue."""

import pytest
from django.utils import translation

from django_pgbroker.domain.states import JobState
from django_pgbroker.models import AuditEntry, Job, JobPayload
from tests import factories
from tests.management.commands import FakeStdin, jobs, make_job, make_user
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def empty(broker_database: None) -> None:
    """Start every test with empty tables."""


@pytest.fixture
def job():
    return make_job(JobState.PENDING, job_type=factories.JobTypeFactory(name="tests.add"))


def test_arguments_are_replaced_and_checked(job):
    assert jobs("edit", str(job.pk), "--arguments", '{"left": 8}').status == 0
    assert JobPayload.objects.get(pk=job.pk).arguments["left"] == 8

    ran = jobs("edit", str(job.pk), "--arguments", '{"wrong": 8}')
    assert ran.status == 1
    assert "wrong" in ran.error


def test_a_dry_run_edits_nothing(job):
    before = JobPayload.objects.get(pk=job.pk).arguments

    assert jobs("edit", str(job.pk), "--arguments", '{"left": 8}', "--dry-run").status == 0
    assert JobPayload.objects.get(pk=job.pk).arguments == before
    assert not AuditEntry.objects.exists()


def test_arguments_may_come_from_stdin(job, monkeypatch):
    monkeypatch.setattr("sys.stdin", FakeStdin('{"left": 9}'))

    assert jobs("edit", str(job.pk), "--arguments", "-").status == 0
    assert JobPayload.objects.get(pk=job.pk).arguments["left"] == 9


def test_a_clone_is_a_new_job(job):
    factories.QueueFactory(name="other")

    ran = jobs("clone", str(job.pk), "--queue", "other", "--json")

    [new] = ran.json["created"]
    assert new != job.pk
    assert Job.objects.get(pk=new).queue.name == "other"
    assert numbers_in(jobs("clone", str(job.pk), terminal=True).out) == [job.pk, new + 1]


def test_a_dry_run_clones_nothing(job):
    ran = jobs("clone", str(job.pk), "--dry-run", "--json")

    assert (ran.status, ran.json["created"]) == (0, [])
    assert Job.objects.count() == 1


@pytest.mark.parametrize(
    "arguments",
    [["edit", "--arguments", '{"left": 8}', "1"], ["clone", "1"], ["enqueue", "tests.forget"]],
    ids=["edit", "clone", "enqueue"],
)
def test_a_user_without_the_permission_is_refused(job, arguments):
    make_user("ada", "cancel_job")
    assert job.pk == 1

    assert jobs(*arguments, "--as", "ada").status == 4
    assert Job.objects.count() == 1
    assert not AuditEntry.objects.exists()


def test_manual_enqueue_records_the_user():
    make_user("ada", "enqueue_job")
    arguments = ["--arguments", '{"left": 1}', "--queue", "bulk", "--priority", "7", "--at", "2h", "--as", "ada"]

    ran = jobs("enqueue", "tests.add", *arguments, "--reason", "by hand")

    [row] = ran.rows
    job = Job.objects.get()
    assert row == [str(job.pk), "created", ""]
    assert (job.queue.name, job.priority, job.state) == ("bulk", 7, JobState.SCHEDULED)
    assert (job.payload.arguments["left"], job.payload.created_by) == (1, "ada")
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.actor, entry.source, entry.reason) == ("job.enqueue", "ada", "command", "by hand")
    assert mentions(jobs("enqueue", "tests.forget", terminal=True).out, "tests.forget", job.pk + 1)


def test_a_dry_run_enqueues_nothing_and_checks_everything():
    tried = jobs("enqueue", "tests.add", "--arguments", '{"left": 1}', "--dry-run")
    assert (tried.status, tried.rows) == (0, [["tests.add", "would change", ""]])
    assert jobs("enqueue", "tests.add", "--arguments", "{}", "--dry-run").status == 1
    assert not Job.objects.exists()
    assert not AuditEntry.objects.exists()


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["tests.add"], "left"),
        (["tests.ad"], "tests.add"),
        (["tests.forget", "--max-attempts", "0"], "max_attempts"),
        (["tests.forget", "--queue", "a b"], "queue"),
        (["pgbroker.change_jobs"], "pgbroker.change_jobs"),
    ],
)
def test_invalid_enqueue_is_rejected(arguments, expected):
    ran = jobs("enqueue", *arguments)

    assert ran.status == 1
    assert expected in ran.error
    assert not Job.objects.exists()


@pytest.mark.parametrize("arguments", [["show"], ["clone"]], ids=["show", "clone"])
def test_an_unknown_job_changes_nothing(arguments):
    ran = jobs(*arguments, "999")

    assert ran.status == 5
    assert ran.code == "job_not_found"
    assert mentions(ran.error, 999)


def test_an_enqueued_job_keeps_the_language_of_the_caller(settings):
    settings.PGBROKER = {**settings.PGBROKER, "MIDDLEWARE": ["django_pgbroker.middleware.locale.LocaleMiddleware"]}

    with translation.override("de"):
        ran = jobs("enqueue", "tests.add", "--arguments", '{"left": 1}', "--json")

    assert JobPayload.objects.get(pk=ran.json["created"][0]).headers["language"] == "de"


def test_the_summary_says_when_everything_was_refused(job):
    assert "Nothing was changed." in jobs("cancel", "999").error
    assert "Nothing was changed." not in jobs("cancel", str(job.pk), "999", "--yes").error
