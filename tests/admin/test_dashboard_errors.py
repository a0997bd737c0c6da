"""An error stays on the dashboard, with its counts, until its jobs have been dealt with."""

from datetime import timedelta

import pytest
from django.core.management import call_command
from django.db.models import F
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgbroker import cancel_jobs, discard_jobs, find_error, redrive_jobs
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.models import ErrorGroup, Job
from django_pgbroker.models.clock import Clock
from django_pgbroker.store.failures import error_groups
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.pages import detail_url, list_url, sections_of
from tests.admin.test_dashboard import URL, href
from tests.messages import mentions
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("broker_database")]


@pytest.fixture(autouse=True)
def without_declared_names() -> None:
    """These tests enqueue real jobs, so they keep the queues and job types."""


def run():
    run_jobs(raise_errors=False)
    call_command("pgbroker_reaper", "--once", verbosity=0)


def errors(client):
    return [each for each in client.get(URL).context["problems"] if "errorgroup" in each.subject]


@pytest.fixture
def dead_ids(declare):
    @declare(max_attempts=1)
    def charge():
        raise ValueError("<b>declined</b>")

    ids = [charge.enqueue().id for _ in range(3)]
    run()
    return ids


def test_the_count_follows_a_redrive_without_waiting_for_maintenance(operator, dead_ids):
    [error] = errors(operator)
    assert mentions(strip_tags(f"{error.subject} {error.detail}"), 3)
    assert "<b>declined" not in operator.get(URL).text

    redrive_jobs(dead_ids[:1], actor="test")
    [error] = errors(operator)
    assert mentions(strip_tags(f"{error.subject} {error.detail}"), 2, 3)
    assert len(operator.get(href(error.detail)).context["cl"].result_list) == 2

    redrive_jobs(dead_ids[1:], actor="test")
    assert errors(operator) == []
    call_command("pgbroker_reaper", "--once", verbosity=0)
    assert errors(operator) == []


def test_a_discarded_error_goes_away(operator, dead_ids):
    discard_jobs(dead_ids, actor="test", reason="obsolete")
    assert errors(operator) == []


def test_an_old_error_comes_back_if_it_fails_again(operator, dead_ids):
    redrive_jobs(dead_ids, actor="test")
    ErrorGroup.objects.update(first_seen_at=F("first_seen_at") - timedelta(days=3))
    run()
    [error] = errors(operator)
    assert mentions(strip_tags(f"{error.subject} {error.detail}"), 3, 6)


def test_an_error_without_dead_letters_is_shown_until_its_job_recovers(operator, declare):
    @declare(max_attempts=2, retry=Constant(3_600))
    def flaky(ctx):
        if ctx.attempt == 1:
            raise ValueError("busy")

    flaky.enqueue()
    run()
    [error] = errors(operator)
    assert href(error.detail).startswith(list_url("job") + "?fingerprint=")

    Job.objects.update(available_at=Clock())
    run()
    assert not Job.objects.exists()
    assert errors(operator) == []


@pytest.fixture
def retrying_ids(declare):
    """Four jobs that have failed twice, and wait for an hour."""

    @declare(max_attempts=5, retry=Constant(3_600))
    def sync():
        raise ValueError("busy")

    ids = [sync.enqueue().id for _ in range(4)]
    run()
    Job.objects.update(available_at=Clock())
    run()
    return ids


def facts_of_error(client):
    facts = dict(sections_of(client, detail_url("errorgroup", ErrorGroup.objects.get().pk))[0].facts)
    return [facts[label] for label in ("Unfinished jobs", "Dead letters", "Failed attempts")]


def test_the_page_counts_jobs_apart_from_their_attempts(operator, retrying_ids):
    unfinished, dead, attempts = facts_of_error(operator)

    assert [strip_tags(str(each)) for each in (unfinished, dead, attempts)] == ["4", "0", "8"]
    assert {job.pk for job in operator.get(href(unfinished)).context["cl"].result_list} == set(retrying_ids)


def test_a_job_counts_only_for_its_latest_error(retrying_ids):
    fingerprint = ErrorGroup.objects.get().pk
    factories.ExecutionFactory(failed=True, job_id=retrying_ids[0], lease_token=2**62, finished_at=timezone.now())

    detail = find_error(fingerprint)

    assert (detail.unfinished, detail.is_unfinished_exact) == (3, True)
    assert [each.unfinished_count for each in detail.members] == [3]


def test_the_page_follows_a_redrive_without_waiting_for_maintenance(operator, dead_ids):
    redrive_jobs(dead_ids[:1], actor="test")

    assert [strip_tags(str(each)) for each in facts_of_error(operator)] == ["0", "2", "3"]


@pytest.mark.parametrize("days", [0, 3])
def test_an_error_of_any_age_is_a_problem_until_its_last_retry_is_gone(operator, retrying_ids, days):
    age = timedelta(days=days)
    ErrorGroup.objects.update(first_seen_at=F("first_seen_at") - age, last_seen_at=F("last_seen_at") - age)
    cancel_jobs([ErrorGroup.objects.get().last_job_id], actor="test")

    [error] = errors(operator)
    assert mentions(strip_tags(error.detail), 3, 8)

    cancel_jobs(list(Job.objects.values_list("pk", flat=True)), actor="test")
    assert errors(operator) == []


@pytest.mark.parametrize("hidden_from", ["the head of the queue", "the latest job"])
def test_retries_are_found_among_more_jobs_than_are_checked(operator, retrying_ids, monkeypatch, hidden_from):
    monkeypatch.setitem(error_groups._ALL_ERRORS_LIMITS, "newest", 4)
    monkeypatch.setitem(error_groups._ONE_ERROR_LIMITS, "newest", 4)
    queue = Job.objects.first().queue
    others = factories.JobFactory.create_batch(6, queue=queue, due=hidden_from == "the head of the queue")
    if hidden_from == "the latest job":
        ErrorGroup.objects.update(last_job_id=others[-1].pk)
    cancel_jobs([ErrorGroup.objects.get().last_job_id], actor="test")

    assert len(errors(operator)) == 1
    assert strip_tags(facts_of_error(operator)[0]).endswith("+")


def test_the_list_links_its_count_to_the_dead_letters(operator, dead_ids):
    link = f'href="{list_url("deadletter")}?fingerprint={ErrorGroup.objects.get().pk:016x}"'
    assert link in operator.get(list_url("errorgroup")).text
