"""A filter or search selects the same jobs in a list and in an action, in the admin, the commands and the functions."""

import json
from datetime import timedelta
from io import StringIO
from urllib.parse import urlencode

import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.db import transaction
from django.utils import timezone

from django_pgbroker import JobFilter, cancel_jobs, discard_jobs, redrive_group, redrive_jobs
from django_pgbroker.admin.actions import matches
from django_pgbroker.domain.states import JobState
from django_pgbroker.management import action_command
from django_pgbroker.models import ArchivedJob, AuditEntry, DeadLetter, Job, JobTag
from django_pgbroker.operations.actions import job_matcher, job_selection
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.forms import find_button, find_confirmation
from tests.admin.pages import levels_of, list_url
from tests.factories import ArchivedJobFactory, JobFactory
from tests.messages import mentions, numbers_in

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]

SPRING, AUTUMN = {"campaign": "spring"}, {"campaign": "autumn"}


def ago(**duration):
    return timezone.now() - timedelta(**duration)


def live(arguments=AUTUMN, **fields):
    return JobFactory(payload__arguments=arguments, **fields)


def dead(arguments=AUTUMN, **fields):
    return ArchivedJobFactory(dead=True, arguments=arguments, **fields)


def tag(job, name):
    JobTag.objects.create(tag=name, job_id=job.pk, tenant=job.tenant)
    return job


def attempted(job, **fields):
    factories.ExecutionFactory(job_id=job.pk, failed=True, finished_at=timezone.now(), **fields)
    return job


def by_search(make):
    return [make(SPRING), make(SPRING)], {"q": "campaign=spring"}, {"search": "campaign=spring"}


def by_word_or_tag(make):
    return [make(SPRING), tag(make(), "spring")], {"q": "spring"}, {"search": "spring"}


def by_tag(make):
    tag(make(), "order:421")
    return [tag(make(), "order:42")], {"q": "tag:order:42"}, {"search": "tag:order:42"}


def by_id(make):
    job = make()
    make({"order_id": job.pk})
    return [job], {"q": job.pk}, {"search": str(job.pk)}


def by_number(make):
    return [make({"order_id": 987654321})], {"q": "987654321"}, {"search": "987654321"}


def by_group(make):
    group = factories.RunGroupFactory(name="nightly")
    make(run_group=factories.RunGroupFactory(name="other"))
    return [make(run_group=group)], {"run_group": group.pk}, {"run_group": "nightly"}


def by_worker(make):
    worker = factories.WorkerFactory()
    live(running=True)
    job = live(running=True, worker=worker) if make is live else attempted(dead(), worker=worker)
    return [job], {"worker": worker.pk}, {"worker": worker.pk}


def by_error(make):
    if make is dead:
        return [dead(fingerprint=7)], {"fingerprint": f"{7:016x}"}, {"fingerprint": f"{7:016x}"}
    waiting = {"scheduled": True, "attempt": 2}
    attempted(attempted(live(**waiting), fingerprint=7), fingerprint=8)
    job = attempted(attempted(live(**waiting), fingerprint=8), fingerprint=7)
    return [job], {"fingerprint": f"{7:016x}"}, {"fingerprint": f"{7:016x}", "states": ["scheduled"]}


def by_prefetched(_make):
    live(running=True, started_at=timezone.now())
    return [live(running=True, started_at=None)], {"state": 1, "prefetched": 1}, {"prefetched": True}


def by_overdue(_make):
    live(running=True, started_at=timezone.now(), timeout_seconds=60)
    return [live(running=True, started_at=ago(hours=3), timeout_seconds=60)], {"overdue": 1}, {"overdue": True}


def by_old_search(make):
    job = make(SPRING, created_at=ago(days=31), **({"finished_at": ago(days=30)} if make is dead else {}))
    return [job], {"q": "campaign=spring"}, {"search": "campaign=spring"}


BOTH = (by_search, by_word_or_tag, by_tag, by_id, by_number, by_group, by_worker, by_error, by_old_search)
CASES = [*((each, make) for each in BOTH for make in (live, dead)), (by_prefetched, live), (by_overdue, live)]


def run_command(*words):
    output = StringIO()
    call_command(*words, "--json", stdout=output, stderr=StringIO())
    return json.loads(output.getvalue())


def as_options(conditions):
    for name, value in conditions.items():
        flag = {"run_group": "--group", "states": "--state"}.get(name, f"--{name}")
        yield from [flag] if value is True else [flag, str(value[0] if isinstance(value, list) else value)]


def changed_by(act):
    with transaction.atomic():
        act()
        ids = sorted(each for entry in AuditEntry.objects.all() for each in entry.target["jobs"])
        transaction.set_rollback(True)
    return ids


def confirm_all(browser, model, slug, **params):
    page = browser.get(list_url(model), params)
    asked = find_button(page, f"{list_url(model)}{slug}/").submit(browser)
    return page, asked, lambda: find_confirmation(asked).submit(browser, reason="test")


@pytest.mark.parametrize(("case", "make"), CASES, ids=lambda each: each.__name__)
def test_an_action_covers_the_listed_jobs(operator, case, make):
    make()
    jobs, params, conditions = case(make)
    expected = sorted(job.pk for job in jobs)
    model, slug, function = ("job", "cancel", cancel_jobs) if make is live else ("deadletter", "redrive", redrive_jobs)
    command = ("pgbroker_jobs", "cancel") if make is live else ("pgbroker_redrive",)
    options = [*as_options(conditions), *([] if make is live else ["--state", "dead"])]

    page, asked, confirm = confirm_all(operator, model, slug, **params)

    assert sorted(job.pk for job in page.context["cl"].result_list) == expected
    assert sorted(job["id"] for job in run_command("pgbroker_jobs", "list", *options)["jobs"]) == expected
    assert "All matching jobs" in page.text
    assert numbers_in(asked.context["title"])[0] == len(expected)
    assert changed_by(confirm) == expected
    assert changed_by(lambda: run_command(*command, *options, "--yes")) == expected
    assert changed_by(lambda: function(JobFilter(**conditions), actor="ada")) == expected


def test_a_number_that_the_list_takes_as_an_id_is_no_argument(operator):
    completed = ArchivedJobFactory()
    live({"order_id": completed.pk})
    page = operator.post(f"{list_url('job')}cancel/?q={completed.pk}", follow=True)
    assert levels_of(page) == ["warning"]


def test_a_search_of_cancelled_jobs_keeps_the_period_of_its_list(operator):
    recent, old = (
        ArchivedJobFactory(state=JobState.CANCELLED, arguments=SPRING, finished_at=ago(days=days)).pk for days in (1, 8)
    )
    for period, expected in (({}, [recent]), ({"since": "all"}, [recent, old]), ({"since": "30d"}, [recent, old])):
        page, _asked, confirm = confirm_all(operator, "archivedjob", "redrive", q="spring", state=11, **period)
        assert sorted(job.pk for job in page.context["cl"].result_list) == changed_by(confirm) == expected


def test_errors_select_no_jobs_for_staff_who_may_not_view_them(staff_with):
    attempted(live(scheduled=True, attempt=1), fingerprint=7, error_message="card 4242 refused")
    browser = staff_with("view_job", "cancel_job")
    for params in ({"q": "error:4242"}, {"fingerprint": f"{7:016x}"}):
        page = browser.post(f"{list_url('job')}cancel/?{urlencode(params)}", {"confirmed": "1", "reason": "x"})
        assert (page.status_code, Job.objects.count()) == (302, 1)


def test_background_job_covers_a_search_and_nothing_newer_than_its_confirmation(operator, monkeypatch):
    monkeypatch.setattr(job_matcher, "SEARCH_BATCH", 3)
    monkeypatch.setattr(matches, "COUNT_SECONDS", 0)
    monkeypatch.setattr(job_selection, "MAX_FOREGROUND_JOBS", 0)
    factories.JobTypeFactory(name="pgbroker.change_jobs")
    jobs = [live(arguments, scheduled=True) for arguments in (SPRING, AUTUMN) * 5]
    _page, asked, confirm = confirm_all(operator, "job", "cancel", q="campaign=spring")
    assert mentions(asked.context["title"], "at least", 1)
    assert mentions(asked.context["choice"].remark, jobs[-3].pk - 1)
    live(SPRING, scheduled=True)

    confirm()
    run_jobs()

    cancelled = ArchivedJob.objects.filter(state=JobState.CANCELLED).order_by("pk")
    assert [job.pk for job in cancelled] == [job.pk for job in jobs[::2]]


@pytest.mark.parametrize("room", [48_000, 40])
def test_a_large_action_leaves_out_an_older_job_that_starts_to_match(operator, monkeypatch, room):
    """With little room, only the newest IDs are recorded, and the filter finds the others."""
    monkeypatch.setattr(job_matcher, "_WINDOW", 3)
    monkeypatch.setattr(job_matcher, "_MAX_PACKED", room)
    monkeypatch.setattr(job_selection, "MAX_FOREGROUND_JOBS", 2)
    factories.JobTypeFactory(name="pgbroker.change_jobs")
    shown = [live(scheduled=True) for _ in range(10)]
    late = shown.pop(-2)
    Job.objects.filter(pk=late.pk).update(state=JobState.BLOCKED, unmet=1)
    _page, asked, confirm = confirm_all(operator, "job", "cancel", state=JobState.SCHEDULED.value)
    assert numbers_in(asked.context["title"]) == [9]
    Job.objects.filter(pk=late.pk).update(state=JobState.SCHEDULED, unmet=0)

    confirm()
    # Workers of the last release refuse a filter with this key, instead of applying the rest of it.
    assert "shown" in Job.objects.latest("pk").payload.arguments["chosen"]
    run_jobs()

    assert list(Job.objects.all()) == [late]


def test_a_slow_redrive_keeps_to_the_jobs_that_were_shown(operator):
    factories.JobTypeFactory(name="pgbroker.change_jobs")
    shown, hidden = dead(SPRING), dead()
    asked = operator.post(f"{list_url('deadletter')}redrive/?q=spring")
    ArchivedJob.objects.filter(pk=hidden.pk).update(arguments=SPRING)
    find_confirmation(asked).submit(operator, per_second="1000")
    run_jobs(raise_errors=False)
    assert AuditEntry.objects.get().target["jobs"] == [shown.pk]


def test_command_changes_only_the_jobs_that_its_question_counted(monkeypatch):
    shown, newer = live(), []
    monkeypatch.setattr(action_command, "require_terminal", lambda: None)
    monkeypatch.setattr(action_command, "confirm", lambda *_: newer.append(live()))
    assert run_command("pgbroker_jobs", "cancel", "--queue", "default")["ids"] == [shown.pk]
    assert list(Job.objects.all()) == newer


def test_force_is_not_taken_for_force_color():
    with pytest.raises(CommandError, match="--force"):
        run_command("pgbroker_jobs", "retry", str(dead().pk), "--force")


def test_discarded_jobs_are_only_redriven_by_id(operator):
    group = factories.RunGroupFactory(member_count=3, failed_count=2, cancelled_count=1)
    discarded, failed = dead(run_group=group), dead(run_group=group)
    cancelled = ArchivedJobFactory(state=JobState.CANCELLED, run_group=group, reason="cancelled by ada")
    discard_jobs(discarded.pk, actor="ada")
    AuditEntry.objects.all().delete()
    queue = {"queue": failed.queue_id}

    _page, asked, confirm = confirm_all(operator, "archivedjob", "redrive", **queue)
    assert (changed_by(confirm), "1 dead" in asked.context["choice"].remark) == ([failed.pk], True)
    assert changed_by(confirm_all(operator, "archivedjob", "redrive", state=11, **queue)[2]) == [cancelled.pk]
    assert changed_by(lambda: redrive_jobs(JobFilter(states=["cancelled"]), actor="ada")) == [cancelled.pk]
    report = redrive_group(group.pk, actor="ada")
    assert (report.ids, [each.job_id for each in report.refusals]) == ((failed.pk, cancelled.pk), [discarded.pk])

    ticked = {"action": "redrive", "index": "0", "_selected_action": [discarded.pk]}
    asked = operator.post(list_url("archivedjob"), ticked)
    assert "1 discarded" in asked.context["choice"].remark
    find_confirmation(asked).submit(operator)
    assert (Job.objects.filter(pk=discarded.pk).exists(), DeadLetter.objects.count()) == (True, 0)
