"""A run group's progress counts the jobs of its nested groups, and a cancelled group says so."""

import json

import pytest
from django.db.models import F

from django_pgbroker import (
    ActionRefused,
    GroupState,
    JobState,
    cancel_group,
    chain,
    chord,
    group,
    open_group,
    redrive_group,
    redrive_jobs,
    share,
)
from django_pgbroker.models import ArchivedJob, RunGroup
from django_pgbroker.operations.workflows import group_overview
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.http_api.api import bar
from tests.management.commands import run
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.django_db


@pytest.fixture
def broken():
    """The pages that fail."""
    return set()


@pytest.fixture
def work(declare, broken):
    @declare(max_attempts=1)
    def work(page=None):
        if page in broken:
            raise ValueError(page)

    return work


@pytest.fixture
def document(work):
    """A run group with eight jobs, six of which are in three chains, two levels further down."""
    pages = group(work.s(page) | work.s() for page in range(3))
    return group(chain(work.s(), pages, work.s()), name="document").enqueue()


def list_groups(arguments=""):
    return {
        each["name"]: each
        for each in json.loads(run("pgbroker_groups", "list", "--json", *arguments.split()).out)["groups"]
    }


def test_progress_moves_with_every_job(declare):
    seen = []

    @declare()
    def look():
        seen.append(document.progress()[:2])

    document = group(chain(look.s(), group(look.s() | look.s() for _ in range(3)), look.s())).enqueue()
    run_jobs()
    assert seen == [(8, done) for done in range(8)]
    assert document.progress().is_finished


def test_dead_page_is_counted_once_until_it_is_redriven(document, broken):
    broken.add(1)
    run_jobs(raise_errors=False)
    dead = ArchivedJob.objects.get(state=JobState.DEAD)
    assert tuple(document.progress()) == (8, 5, 1, 2, 0, dead.id, True)
    assert document.status() is GroupState.FAILED

    broken.clear()
    redrive_group(document.id, actor="ada")
    run_jobs()
    assert tuple(document.progress()) == (8, 8, 0, 0, 0, None, True)


def test_group_is_not_finished_while_a_nested_group_accepts_members(work):
    outer = open_group("outer")
    inner = open_group("inner", parent=outer)
    inner.add(work.s())
    outer.seal()
    run_jobs()
    assert not outer.progress().is_finished
    inner.seal()
    assert outer.progress().is_finished


def test_completion_policy_counts_members(work):
    group(work.s() | work.s() | work.s(), work.s(), name="half", completion=share(0.5)).enqueue()
    assert "0 of 4 completed, needs 50% (1 of 2) of its own members" in run("pgbroker_groups", "list").out


def test_admin_and_commands_count_jobs(document, broken, admin_client):
    broken.add(1)
    run_jobs(raise_errors=False)
    urls = (list_url("rungroup"), detail_url("rungroup", document.id))
    pages = [admin_client.get(url).content.decode() for url in urls]
    outputs = [run("pgbroker_groups", *each.split()).out for each in ("list", "show document", "graph document")]
    assert all("5 of 8 completed, 1 dead" in text for text in pages + outputs)
    reported = bar(document)().json()["progress"]
    assert (reported["done"], reported["total"]) == (8, 8)


def test_page_counts_unfinished_jobs_of_nested_groups(document):
    assert "8 in nested groups" in run("pgbroker_groups", "show", "document").out


def test_a_thousand_levels():
    top = factories.RunGroupFactory(name="top", member_count=2, completed_count=1)
    RunGroup.objects.bulk_create(
        RunGroup(name=f"g{level}", tenant=top.tenant, member_count=2) for level in range(1_000)
    )
    RunGroup.objects.filter(id__gt=top.id).update(parent_id=F("id") - 1)
    counts = group_overview.find_group("top").overview.counts
    assert (counts.completed, counts.members, counts.is_exact) == (1, 1_002, True)


@pytest.mark.parametrize(("options", "limit", "counted"), [("", 15, (8, True)), ("--text document", 2, (5, False))])
def test_a_list_reads_a_bounded_number_of_nested_groups(document, monkeypatch, options, limit, counted):
    monkeypatch.setattr(group_overview, "MAX_NESTED_READ", limit)
    listed = list_groups(options)["document"]
    assert (listed["members"], listed["is_counted"]) == counted


def test_cancelled_group_says_so_everywhere(document, admin_client):
    cancel_group(document.id, actor="ada")
    assert document.status() is GroupState.CANCELLED
    run_jobs()

    assert set(RunGroup.objects.values_list("state", flat=True)) == {GroupState.FAILED}
    assert (document.status(), bar(document)().json()["state"]) == (GroupState.CANCELLED, "cancelled")
    assert {each["state"] for each in list_groups("--state cancelled").values()} == {"cancelled"}
    assert not list_groups("--state failed")
    assert "failed" not in run("pgbroker_groups", "graph", "document").out.splitlines()[0]
    for state, count in ((GroupState.CANCELLED, 6), (GroupState.FAILED, 0)):
        page = admin_client.get(f"{list_url('rungroup')}?chains=1&state={state.value}")
        assert len(page.context["cl"].result_list) == count


def test_dependents_and_callbacks_of_a_cancelled_group_see_a_failure(work):
    after = chord([work.s()], work.s(), name="document", on_failed=work.s("alarm")).enqueue()
    cancel_group("document", actor="ada")
    assert (len(run_jobs()), after.status()) == (1, JobState.CANCELLED)


@pytest.mark.parametrize("is_aggregated", [False, True])
def test_redrive_undoes_the_cancellation(document, broken, is_aggregated):
    cancel_group(document.id, actor="ada")
    if is_aggregated:
        run_jobs()
    redrive_group(document.id, actor="ada")
    assert not list_groups("--state cancelled")
    broken.add(1)
    run_jobs(raise_errors=False)
    assert document.status() is GroupState.FAILED


def test_redrive_of_a_member_reopens_a_cancelled_group(work):
    outer = group(group(work.using(delay=60).s()), name="outer").enqueue()
    cancel_group(outer.id, actor="ada")
    run_jobs()
    redrive_jobs([ArchivedJob.objects.get().id], actor="ada")
    run_jobs()
    assert not list_groups("--state cancelled")


def test_failed_group_is_cancelled_only_if_that_changes_a_member(document, work, broken):
    broken.add(1)
    single = group(work.s(1)).enqueue()
    run_jobs(raise_errors=False)
    cancel_group(document.id, actor="ada")
    with pytest.raises(ActionRefused):
        cancel_group(single.id, actor="ada")
    assert (document.status(), single.status()) == (GroupState.CANCELLED, GroupState.FAILED)
