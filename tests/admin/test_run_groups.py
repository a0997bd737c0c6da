"""The admin pages and actions of run groups, and dependencies on job pages."""

import re
from datetime import timedelta

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, RunGroup, RunGroupDelta
from tests import factories
from tests.admin.pages import detail_url, heading_of, list_url, notices_in, sections_of
from tests.messages import mentions, numbers_in

pytestmark = [pytest.mark.django_db, pytest.mark.slow, pytest.mark.oldest]


@pytest.fixture
def group():
    return factories.RunGroupFactory(name="daily", member_count=4, completed_count=1)


def read(browser: Client, address: str) -> str:
    response = browser.get(address)
    assert response.status_code == 200
    return response.content.decode()


def page_text(page: str) -> str:
    """Return the text of a page on one line."""
    return " ".join(re.sub(r"<[^>]+>", " ", page).split())


def blocked(**fields):
    return factories.JobFactory(state=JobState.BLOCKED, unmet=1, **fields)


def wait_for(child, **fields):
    return factories.JobDependencyFactory(job_id=child.pk, **fields)


def ids_on(browser: Client, address: str) -> list[int]:
    return [row.pk for row in browser.get(address).context["cl"].result_list]


def test_list_progress_includes_unaggregated_deltas(operator: Client, group):
    RunGroupDelta.objects.create(run_group=group, completed=1)
    late = timezone.now() - timedelta(minutes=1)
    factories.RunGroupFactory(name="hourly", unsealed=True, seal_by=late, root_cause_id=4711)

    text = page_text(read(operator, list_url("rungroup")))

    assert "2 of 4" in text
    assert "50 %" in text
    assert "overdue" in text
    assert "job 4711" in text
    assert text.index("hourly") < text.index("daily")


def test_filters_and_search_find_groups(operator: Client, group):
    late = timezone.now() - timedelta(minutes=1)
    overdue = factories.RunGroupFactory(name="hourly", unsealed=True, seal_by=late)
    failed = factories.RunGroupFactory(name="weekly", state=GroupState.FAILED)
    address = list_url("rungroup")

    assert ids_on(operator, f"{address}?state=2") == [failed.pk]
    assert ids_on(operator, f"{address}?unsealed=1") == [overdue.pk]
    assert ids_on(operator, f"{address}?overdue=1") == [overdue.pk]
    assert ids_on(operator, f"{address}?overdue=0") == [failed.pk, group.pk]
    assert ids_on(operator, f"{address}?q=daily") == [group.pk]
    assert ids_on(operator, f"{address}?q=%23{failed.pk}") == [failed.pk]
    assert ids_on(operator, f"{address}?q=dail") == [group.pk]
    assert operator.get(f"{address}?q=%00").status_code == 200


def test_an_open_group_does_not_look_like_an_open_breaker(operator: Client, group):
    page = read(operator, list_url("rungroup"))

    assert 'class="pgb-badge pgb-running">open</span>' in page
    assert 'class="pgb-badge pgb-open"' not in page


def test_the_page_has_members_edges_nested_groups_and_a_drawing(operator: Client, group):
    outer = factories.RunGroupFactory(name="outer")
    RunGroup.objects.filter(pk=group.pk).update(parent=outer)
    factories.RunGroupFactory(name="inner", parent=group, member_count=2, completed_count=2)
    extract, load = factories.JobFactory(run_group=group, running=True), blocked(run_group=group)
    factories.JobNameFactory(job_id=load.pk, run_group=group, name="load")
    dead = factories.ArchivedJobFactory(run_group=group, dead=True)
    callback, child = blocked(), blocked()
    wait_for(load, depends_on_job_id=extract.pk)
    wait_for(callback, depends_on_group=group, callback=Callback.FAILED)
    wait_for(child, depends_on_group=group, on_failure=OnFailure.HOLD, failed_at=timezone.now(), reason="it failed")

    page = read(operator, detail_url("rungroup", group.pk))

    text = page_text(page)
    tables = [str(each.table.rows) for each in sections_of(operator, detail_url("rungroup", group.pk)) if each.table]
    for listed in (
        detail_url("deadletter", dead.pk),
        *(detail_url("job", job.pk) for job in (load, callback, child)),
        "inner",
    ):
        assert any(listed in table for table in tables), listed
    assert "2 of 2" in text
    assert "it failed" in text
    assert detail_url("deadletter", dead.pk) in page
    assert f"{list_url('job')}?run_group={group.pk}" in page
    assert detail_url("rungroup", outer.pk) in page
    drawing = page.split("pgb-drawing")[1].split("</section>")[0]
    assert drawing.count('class="pgb-node ') == 7
    assert drawing.index(f"#{extract.pk}<") < drawing.index(">load<")


def test_a_large_group_costs_as_many_queries_as_a_small_one(operator: Client, group):
    address = detail_url("rungroup", group.pk)

    def fill(count: int) -> int:
        jobs = [blocked(run_group=group) for _ in range(count)]
        for child in jobs[1:]:
            wait_for(child, depends_on_job_id=jobs[0].pk)
        factories.ArchivedJobFactory.create_batch(count, run_group=group, dead=True)
        operator.get(address)
        with CaptureQueriesContext(connection) as captured:
            read(operator, address)
        return len(captured)

    assert fill(25) == fill(90) <= 24


def test_job_lists_filter_by_group_without_a_scan_window(operator: Client, group):
    mine = factories.JobFactory(run_group=group)
    factories.JobFactory()
    ended = factories.ArchivedJobFactory(run_group=group)
    dead = factories.ArchivedJobFactory(run_group=group, dead=True)

    response = operator.get(f"{list_url('job')}?run_group={group.pk}")

    assert [row.pk for row in response.context["cl"].result_list] == [mine.pk]
    assert not response.context["cl"].is_windowed
    assert "daily" in response.content.decode()
    assert ids_on(operator, f"{list_url('archivedjob')}?run_group={group.pk}") == [dead.pk, ended.pk]
    assert ids_on(operator, f"{list_url('deadletter')}?run_group={group.pk}") == [dead.pk]
    assert operator.get(f"{list_url('job')}?run_group=x").status_code == 302
    assert len(operator.get(list_url("job")).context["cl"].filter_specs) == len(response.context["cl"].filter_specs) - 1


@pytest.mark.parametrize("query", ["run_group={}", "run_group={}&state=0"])
def test_action_on_all_matches_keeps_to_the_run_group(operator: Client, group, query):
    member = factories.JobFactory(run_group=group)
    non_member = factories.JobFactory()
    address = f"{list_url('job')}cancel/?{query.format(group.pk)}"

    operator.post(address, {"confirmed": "1", "reason": "wrong"})

    assert Job.objects.filter(pk=non_member.pk).exists()
    assert member.pk in AuditEntry.objects.get().target["jobs"]
    assert "pgb-menu" in read(operator, f"{list_url('job')}?{query.format(group.pk)}")


def test_job_page_shows_dependencies_and_dependents(operator: Client, group):
    parent = factories.JobFactory(job_type=factories.JobTypeFactory(name="shop.extract"))
    job, child = blocked(run_group=group), blocked()
    factories.JobNameFactory(job_id=job.pk, run_group=group, name="load")
    factories.JobNameFactory(job_id=job.pk, name="load of monday")
    deadline = timezone.now() + timedelta(hours=2, minutes=1)
    wait_for(job, depends_on_job_id=parent.pk, on_failure=OnFailure.HOLD, deadline_at=deadline)
    wait_for(job, depends_on_group=factories.RunGroupFactory(name="hourly"))
    wait_for(job, signal="approved", satisfied=True, tenant=job.tenant)
    factories.SignalFactory(name="approved", tenant=job.tenant)
    wait_for(job, wanted={"kind": "job", "group": "weekly", "name": "sum"}, is_deferred=True)
    wait_for(child, depends_on_job_id=job.pk, failed_at=timezone.now(), reason="job 1 is dead")

    page = read(operator, detail_url("job", job.pk))

    text = page_text(page)
    assert "<dd>load</dd>" in page
    assert "<dd>load of monday</dd>" in page
    assert f"job {parent.pk} pending waiting hold in 2 h" in text
    assert "group hourly open waiting" in text
    assert "signal approved sent satisfied" in text
    assert mentions(text, "sum", "weekly")
    assert "job 1 is dead" in page.split(detail_url("job", child.pk))[1].split("</tr>")[0]
    assert detail_url("job", child.pk) in page
    assert detail_url("rungroup", group.pk) in page


def test_cancelled_job_links_to_its_root_cause(operator: Client):
    job = factories.ArchivedJobFactory(
        state=JobState.CANCELLED, culprit_id=11, reason="job 11 (shop.pay) is dead", run_group_id=None
    )

    page = read(operator, detail_url("archivedjob", job.pk))

    assert f'<a href="{detail_url("job", 11)}">job 11</a>' in page
    assert "job 11 (shop.pay) is dead" in page


def test_a_job_whose_group_is_pruned_has_a_page(operator: Client):
    job = factories.ArchivedJobFactory(run_group_id=99)

    assert "#99" in read(operator, detail_url("archivedjob", job.pk))


def test_a_blocked_job_has_a_button_to_release_it(operator: Client):
    job = blocked()

    assert f"{job.pk}/release/" in read(operator, detail_url("job", job.pk))


def test_cancel_reports_the_number_of_cancelled_members(operator: Client, group):
    jobs = factories.JobFactory.create_batch(2, run_group=group)
    address = detail_url("rungroup", group.pk).replace("change/", "cancel/")

    confirmation = operator.post(address).context
    page = operator.post(address, {"confirmed": "1", "reason": "wrong data"}, follow=True).content.decode()

    assert "daily" in confirmation["title"]
    assert numbers_in(confirmation["choice"].remark) == [1, 4, 3]
    assert numbers_in(notices_in(page, "success")) == [2]
    assert ArchivedJob.objects.filter(pk__in=[job.pk for job in jobs], state=JobState.CANCELLED).count() == 2
    assert "run_group.cancel" in read(operator, detail_url("rungroup", group.pk))


def test_cancel_that_only_seals_the_group_reports_success(operator: Client):
    group = factories.RunGroupFactory(name="daily", unsealed=True)
    address = detail_url("rungroup", group.pk).replace("change/", "cancel/")

    page = operator.post(address, {"confirmed": "1", "reason": "wrong data"}, follow=True).content.decode()

    assert mentions(notices_in(page, "success"), "daily")


def test_redrive_and_seal_work_and_buttons_follow_the_group_state(operator: Client):
    group = factories.RunGroupFactory(name="daily", unsealed=True, failed_count=1, member_count=1)
    factories.ArchivedJobFactory(run_group=group, dead=True)
    page = detail_url("rungroup", group.pk)
    for action in ("seal", "redrive", "cancel"):
        assert page.replace("change/", f"{action}/") in read(operator, page)

    operator.post(page.replace("change/", "redrive/"), {"confirmed": "1"})
    operator.post(page.replace("change/", "seal/"), {"confirmed": "1"})
    RunGroup.objects.update(failed_count=0, ended_at=timezone.now())

    assert Job.objects.get().run_group_id == group.pk
    for action in ("seal", "redrive", "cancel"):
        assert page.replace("change/", f"{action}/") not in read(operator, page)


def test_group_page_hides_jobs_without_view_permission(staff_with, group):
    job = factories.JobFactory(run_group=group)

    page = read(staff_with("view_rungroup"), detail_url("rungroup", group.pk))

    assert "1 of 4 completed" in page
    assert detail_url("job", job.pk) not in page


def test_state_filter_scans_a_bounded_window(operator: Client, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(KeysetChangeList, "window_rows", 3)
    factories.RunGroupFactory(state=GroupState.FAILED)
    factories.RunGroupFactory.create_batch(5)

    response = operator.get(f"{list_url('rungroup')}?state=2")

    assert list(response.context["cl"].result_list) == []
    assert response.context["cl"].older_query


def test_groups_are_found_by_partial_name_and_nesting_level(operator: Client, group):
    inner = factories.RunGroupFactory(name="Monthly-2030", parent=group)
    address = list_url("rungroup")

    assert ids_on(operator, f"{address}?q=onthly") == [inner.pk]
    assert ids_on(operator, f"{address}?q=%23{inner.pk}") == [inner.pk]
    assert ids_on(operator, f"{address}?top=1") == [group.pk]
    assert ids_on(operator, f"{address}?top=0") == [inner.pk]
    assert operator.get(f"{address}?q=onthly").context["cl"].is_windowed
    assert "pgb-empty" in read(operator, f"{address}?q=nowhere")


def test_numeric_search_matches_both_id_and_name(operator: Client, group):
    named = [factories.RunGroupFactory(name=str(group.pk), tenant=factories.TenantFactory(name=name)) for name in "ab"]
    address = list_url("rungroup")

    assert ids_on(operator, f"{address}?q={group.pk}") == sorted((group.pk, *(row.pk for row in named)), reverse=True)
    assert ids_on(operator, f"{address}?q=%23{group.pk}") == [group.pk]
    assert ids_on(operator, f"{address}?q=99999999") == []


def test_generated_name_is_shortened_with_a_full_tooltip(operator: Client):
    name = "chain:0b9d5e2c-7b0e-4a57-9d33-0a6f2f9f1a11"
    factories.RunGroupFactory(name=name, member_count=1, failed_count=1, state=GroupState.FAILED)

    page = read(operator, list_url("rungroup"))

    assert f'<span title="{name}">chain:0b9d5e2c…</span>' in page
    assert "pgb-stack-dead" in page
    assert "0 of 1 completed, 1 dead" in page


def test_groups_of_the_same_name_show_their_tenants(operator: Client, group):
    other = factories.RunGroupFactory(name=group.name, tenant__name="acme", unsealed=True)
    address = detail_url("rungroup", other.pk)
    confirmation = operator.post(address.replace("change/", "cancel/")).text
    sealed = operator.post(address.replace("change/", "seal/"), {"confirmed": "1"}, follow=True).text

    assert "daily tenant acme" in page_text(read(operator, list_url("rungroup")))
    assert all("acme" in heading_of(page) for page in (read(operator, address), confirmation))
    assert "acme" in notices_in(sealed, "success")[0]
    assert "tenant" not in heading_of(read(operator, detail_url("rungroup", group.pk)))
