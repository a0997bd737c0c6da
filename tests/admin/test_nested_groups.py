"""A run group's page covers the jobs of its nested groups."""

import pytest
from django.core.management import call_command

from django_pgbroker import chain, group, redrive_group
from django_pgbroker.models import DeadLetter, Job, RunGroup
from django_pgbroker.operations.workflows import group_overview
from django_pgbroker.operations.workflows.group_overview import find_group
from django_pgbroker.testing import run_jobs
from tests.admin.pages import detail_url, list_url
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("broker_database")]


@pytest.fixture(autouse=True)
def without_declared_names() -> None:
    """These tests enqueue real jobs, so they keep the queues and job types."""


@pytest.fixture
def steps(declare):
    @declare(max_attempts=1)
    def step(*, fails: bool):
        if fails:
            raise ValueError("broken")

    return step.s(fails=True), step.s(fails=False)


def run():
    run_jobs(raise_errors=False)
    call_command("pgbroker_reaper", "--once", verbosity=0)


def offers_redrive(client, name):
    return "/redrive/" in client.get(detail_url("rungroup", RunGroup.objects.get(name=name).pk)).text


@pytest.mark.parametrize("on_failure", ["cancel", "hold", "release"])
def test_the_parent_shows_a_dead_step_and_offers_a_redrive(operator, steps, on_failure):
    group(group(chain(*steps, on_failure=on_failure)), name="top").enqueue()
    assert not offers_redrive(operator, "top")
    run()

    detail, dead = find_group("top"), DeadLetter.objects.get()
    assert [job.pk for job in detail.dead_members] == [dead.pk] == [detail.overview.counts.root_cause_id]
    assert [job.pk for job in detail.open_members] == [job.pk for job in Job.objects.all()]
    assert detail_url("deadletter", dead.pk) in operator.get(detail_url("rungroup", detail.overview.pk)).text
    assert offers_redrive(operator, "top")

    redrive_group("top", actor="test")
    assert not offers_redrive(operator, "top")


def test_the_root_cause_is_listed_beyond_the_searched_groups(steps, monkeypatch):
    monkeypatch.setattr(group_overview, "_MAX_NESTED_SEARCHED", 1)
    group(group(steps[0]), group(steps[1]), name="top").enqueue()
    run()

    assert [job.pk for job in find_group("top").dead_members] == [DeadLetter.objects.get().pk]


def test_the_list_hides_the_groups_of_chains_unless_asked(operator, steps):
    group(chain(*steps), chain(*steps), name="top").enqueue()

    lists = [operator.get(list_url("rungroup") + query).context["cl"] for query in ("", "?chains=1", "?q=chain")]

    assert [len(each.result_list) for each in lists] == [1, 3, 2]
    assert [each.is_windowed for each in lists] == [True, False, True]
