"""An error stays on the dashboard, with its counts, until its jobs have been dealt with."""

from datetime import timedelta

import pytest
from django.core.management import call_command
from django.db.models import F
from django.utils.html import strip_tags

from django_pgbroker import discard_jobs, redrive_jobs
from django_pgbroker.domain.failures.backoff import Constant
from django_pgbroker.models import ErrorGroup, Job
from django_pgbroker.models.clock import Clock
from django_pgbroker.testing import run_jobs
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
    assert "href" not in error.detail

    Job.objects.update(available_at=Clock())
    run()
    assert not Job.objects.exists()
    assert errors(operator) == []
