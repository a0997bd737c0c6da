"""The job list's tabs, filters, search and arguments preview."""

import re
from datetime import timedelta
from decimal import Decimal
from uuid import UUID

import pytest
from django.contrib import admin
from django.db import connection
from django.db.backends.postgresql.base import ServerBindingCursor
from django.db.models import Q
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker import enqueue
from django_pgbroker import job as declare
from django_pgbroker.admin import JobAdmin
from django_pgbroker.admin.actions.confirmation import CONFIRMED
from django_pgbroker.admin.filters import BooleanFilter
from django_pgbroker.admin.job_list import changelist
from django_pgbroker.admin.job_list.preview import describe_arguments
from django_pgbroker.admin.pagination import KeysetChangeList
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobTag
from django_pgbroker.operations.queries import job_finder, job_list
from django_pgbroker.presenters.text import tag_search
from django_pgbroker.registry import registry
from tests import factories
from tests.admin.pages import detail_url, levels_of, list_url
from tests.factories import ArchivedJobFactory, ExecutionFactory, JobFactory

pytestmark = [pytest.mark.django_db, pytest.mark.slow, pytest.mark.oldest]

KEY = UUID("0b5c9a3e-6f1d-4c57-9a41-7d2f8e1b3c60")


class UrgentFilter(BooleanFilter):
    title = parameter_name = "urgent"
    condition = Q(priority__gt=0)
    labels = ("yes", "no")


def ago(**duration):
    return timezone.now() - timedelta(**duration)


def tag(job, name):
    JobTag.objects.create(tag=name, job_id=job.pk, tenant_id=job.tenant_id)
    return job


def get(client, model="job", **params):
    response = client.get(list_url(model), params, follow=True)
    assert response.status_code == 200
    assert "e" not in response.wsgi_request.GET
    return response.context["cl"]


def follow(client, page, query):
    return client.get(page.request.path + query).context["cl"]


def ids(page):
    return [job.pk for job in page.result_list]


def newest_first(*jobs):
    return sorted((job.pk for job in jobs), reverse=True)


def walk(client, **params):
    page = get(client, **params)
    found = ids(page)
    while page.older_query:
        page = follow(client, page, page.older_query)
        found += ids(page)
        assert len(found) < 1_000
    return sorted(found, reverse=True)


def counts(page):
    return {tab.name: tab.total.text for tab in page.tabs if tab.total.text != "0"}


def in_each_table(arguments=None, correlation_id=None, **fields):
    payload = {"arguments": arguments or {}, "correlation_id": correlation_id}
    return [
        JobFactory(**{f"payload__{name}": value for name, value in payload.items()}, **fields),
        ArchivedJobFactory(**payload, **fields),
        ArchivedJobFactory(dead=True, **payload, **fields),
    ]


@pytest.fixture
def short_scans(monkeypatch):
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 4))
    monkeypatch.setattr(changelist, "FURTHER_SCALE", 2)
    monkeypatch.setattr(changelist, "ARCHIVE_SCALE", 1)
    monkeypatch.setattr(KeysetChangeList, "window_rows", 4)


def test_each_tab_counts_the_jobs_it_lists_and_keeps_the_filter(operator):
    mail = factories.QueueFactory(name="mail")
    in_each_table()
    in_each_table(queue=mail)
    JobFactory(queue=mail, running=True, started_at=ago(seconds=1))
    JobFactory.create_batch(2, queue=mail, running=True, started_at=None)

    page = get(operator, queue=mail.pk)

    assert counts(page) == {
        "live": "4", "pending": "1", "running": "1", "prefetched": "2", "finished": "2", "completed": "1", "dead": "1",
    }  # fmt: skip
    assert {tab.name for tab in page.tabs} >= {state.label for state in JobState}
    for tab in page.tabs:
        opened = operator.get(tab.url).context["cl"]
        assert len(opened.result_list) == int(tab.total.text)
        assert [each.name for each in opened.tabs if each.is_current] == [tab.name]
        assert (opened.title, counts(opened)) == (page.title, counts(page))
    assert len(ids(get(operator, state=1))) == 3


def test_an_empty_result_says_how_to_search_and_names_the_filters(operator):
    job, *_ = in_each_table()

    def hints(model, **params):
        return re.findall(r'id="pgb-(\w+)-hint"', operator.get(list_url(model), params).text)

    for model in ("job", "deadletter", "errorgroup", "rungroup", "schedule"):
        assert hints(model, q="nothing") == ["search"]
    assert hints("job", q="nothing", queue=job.queue_id) == ["search", "filter"]
    assert hints("execution", queue=job.queue_id) == ["filter"]
    assert hints("job", q="receipt") == hints("job", state=1) == []


def test_large_counts_are_estimates_or_lower_bounds(operator, short_scans):
    queue = JobFactory(scheduled=True).queue
    JobFactory.create_batch(9)

    assert counts(get(operator, state=2)) == {"live": "~10", "pending": "~9", "scheduled": "1"}
    assert counts(get(operator, state=2, queue=queue.pk))["pending"] == "4+"
    [pending] = [tab.total for tab in get(operator, q="nothing").tabs if tab.name == "pending"]
    assert (pending.text, bool(pending.explanation)) == ("0", True)


@pytest.mark.parametrize("params", [{}, {"state": 13}, {"q": "receipt"}, {"q": "tag:all"}, {"since": "24h"}])
def test_small_tables_have_exact_counts(operator, monkeypatch, params):
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 2) | {"small": 50, "listed": 50})
    monkeypatch.setattr(changelist, "ARCHIVE_SCALE", 1)
    for job in [ArchivedJobFactory(state=JobState.CANCELLED), *in_each_table(), *in_each_table(), *in_each_table()]:
        tag(job, "all")

    page = get(operator, **params)

    assert counts(page).items() >= {"pending": "3", "completed": "3", "cancelled": "1", "dead": "3"}.items()
    assert [tab.name for tab in page.tabs if tab.total.explanation] == []


def test_a_table_is_small_up_to_a_number_of_rows(monkeypatch):
    ArchivedJobFactory.create_batch(3)
    ArchivedJobFactory(dead=True)
    with connection.cursor() as cursor:
        cursor.execute("analyze pgbroker.job, pgbroker.archived_job")
    assert job_list.find_small_tables("default") == {"live", "finished", "dead"}
    monkeypatch.setitem(job_list.SMALL_TABLE, "rows", 2)
    assert job_list.find_small_tables("default") & {"finished", "dead"} == {"dead"}


def test_url_filters_work_for_every_state(operator):
    tenant, worker = factories.TenantFactory(name="acme"), factories.WorkerFactory()
    live, completed, dead = in_each_table(tenant=tenant, created_at=ago(days=2))
    running = JobFactory(running=True, worker=worker)
    ArchivedJobFactory(finished_at=ago(hours=2))
    ExecutionFactory(job_id=completed.pk, worker=worker)

    for job in (live, completed, dead):
        assert ids(get(operator, state=int(job.state), tenant=tenant.pk)) == [job.pk]
    for params in ({"since": "1h"}, {"worker": worker.pk}):
        assert ids(get(operator, **params)) == [running.pk]
        assert ids(get(operator, state=10, **params)) == [completed.pk]
    assert ids(get(operator, tenant=10**17, queue=10**17, job_type=10**17, worker=10**17, state=10**17)) == []


def test_executions_filter_by_failure_and_period(operator):
    failures = [ExecutionFactory(outcome=each) for each in (Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST)]
    ExecutionFactory()
    ExecutionFactory(failed=True, finished_at=ago(hours=2))

    assert set(get(operator, "execution", outcome="failures", since="1h").result_list) == set(failures)


def test_search_finds_each_field_in_every_state(operator):
    arguments = {"order_id": 424242, "to": {"name": "Zoë O'Neil"}, "items": [{"sku": "A1"}], "gift": True, "*args": [5]}
    jobs = in_each_table(arguments, "req-9f==", job_type=factories.JobTypeFactory(name="billing.charge_card"))
    in_each_table({"order_id": 4242421, "gift": False})
    for job in jobs:
        tag(job, "order:42")

    for query in [
        "CHARGE", "type:billing", "order:42", "tag:order:42", "req-9f==", "correlation:req-9f==", "order_id=424242",
        "424242", 'to.name="Zoë O\'Neil"', "“Zoë O'Neil”", "items.sku='A1'", "gift=True", "args=5",
        "charge gift=true order:42", "order:42 charge",
    ]:  # fmt: skip
        assert ids(get(operator, q=query)) == newest_first(*jobs), query
    for query in ["tag:charge", "type:order:42", "charge gift=false", "order_id=4242", "%", "tag:order:42 receipt"]:
        assert ids(get(operator, q=query)) == [], query
    for model in ("archivedjob", "deadletter"):
        assert ids(get(operator, model, q="charge")) == newest_first(*jobs)


def test_search_results_link_to_their_pages_and_tabs_narrow_them(operator):
    live, completed, dead = in_each_table({"order_id": "42"})
    in_each_table()

    response = operator.get(list_url("job"), {"q": "order_id=42"})

    for model, job in {"job": live, "archivedjob": completed, "deadletter": dead}.items():
        assert detail_url(model, job.pk) in response.text
    assert response.text.count('name="_selected_action"') == 1
    assert counts(response.context["cl"]) == {"all": "3", "pending": "1", "completed": "1", "dead": "1"}
    assert ids(operator.get(response.context["cl"].tabs[-1].url).context["cl"]) == [dead.pk]


def test_typed_arguments_are_found_and_previewed_without_their_types(operator, request):
    declare("tests.typed_search")(lambda key, total: None)
    request.addfinalizer(lambda: registry.forget("tests.typed_search"))
    factories.QueueFactory()
    factories.JobTypeFactory(name="tests.typed_search")
    enqueue("tests.typed_search", {"key": KEY, "total": Decimal("19.90")})

    for query in (f"key={KEY}", KEY.hex.upper(), "total=19.9", "total=19.90"):
        [found] = get(operator, q=query).result_list
    assert describe_arguments(found.preview) == f'total="19.90" key="{KEY}"'
    assert ids(get(operator, q="total=19")) == []


def test_previews_are_bounded_and_escaped(operator):
    in_each_table({"id": "<i>", "text": "x" * 60_000, "pgbroker.file": "payloads/1.json"})
    in_each_table({f"key{number}": number for number in range(500)})
    in_each_table({"numbers": [hash((number, 1)) for number in range(20_000)]})

    response = operator.get(list_url("job"), {"q": "receipt"})

    assert [len(str(job.preview)) < 300 for job in response.context["cl"].result_list] == [True] * 9
    assert "id=&quot;&lt;i&gt;&quot; text=…" in response.text
    assert "payloads/1" not in response.text


def test_numeric_search_matches_the_job_id_first(operator):
    old = ArchivedJobFactory(finished_at=ago(days=80))
    other = JobFactory(payload__arguments={"order_id": old.pk})

    page = get(operator, q=old.pk)

    assert ids(page) == ids(get(operator, q=f"id:{old.pk}")) == [old.pk]
    assert ids(follow(operator, page, page.text_query)) == [other.pk]


def test_the_period_only_limits_unindexed_searches_of_finished_jobs(operator):
    waiting = JobFactory(created_at=ago(days=80))
    old = tag(ArchivedJobFactory(finished_at=ago(days=80)), "order:7")

    page = get(operator, q="order_id=7")

    assert ids(page) == ids(get(operator, q="order_id=7", since="1h")) == [waiting.pk]
    assert ids(follow(operator, page, page.search_period()["widen_query"])) == newest_first(waiting, old)
    assert ids(get(operator, q="order:7")) == ids(get(operator, q="tag:order:7")) == [old.pk]


def test_errors_of_live_jobs_need_permission_to_view_executions(operator, staff_with):
    dead, retrying = ArchivedJobFactory(dead=True), JobFactory(scheduled=True, attempt=1, created_at=ago(hours=1))
    ExecutionFactory(job_id=retrying.pk, failed=True, error_class="ValueError", error_message="no such order")
    viewer = staff_with("view_job")

    for query in ("ValueError: no such order", 'error:"No such"'):
        assert ids(get(operator, q=query)) == newest_first(dead, retrying)
        assert ids(get(viewer, q=query)) == []
    assert "no such order" in operator.get(list_url("job")).text
    assert "no such order" not in viewer.get(list_url("job")).text


@pytest.mark.parametrize(
    ("model", "states"), [("job", {"pending"}), ("archivedjob", {"completed", "dead"}), ("deadletter", {"dead"})]
)
def test_users_only_find_and_count_what_they_may_view(staff_with, model, states):
    jobs = [tag(job, "vip") for job in in_each_table()]
    viewer = staff_with(f"view_{model}")

    for query in ("receipt", "vip", "tag:vip"):
        page = get(viewer, model, q=query)
        assert {JobState(job.state).label for job in page.result_list} == states
        assert counts(page) == {"all": str(len(states)), **dict.fromkeys(states, "1")}
    for job in jobs:
        is_visible = job.state.label in states
        assert bool(ids(get(viewer, model, q=job.pk))) == is_visible
        response = viewer.get(list_url("job"), {"state": job.state.value}, follow=True)
        assert response.status_code == (200 if is_visible else 403)


def test_unregistered_models_have_no_tabs(operator, monkeypatch):
    live, *_ = in_each_table()
    list_url("job")
    for model in (ArchivedJob, DeadLetter):
        monkeypatch.delitem(admin.site._registry, model)

    assert ids(get(operator, q="receipt")) == [live.pk]
    assert counts(get(operator)) == {"live": "1", "pending": "1"}


def test_a_subclass_can_hide_rows(operator, monkeypatch, short_scans):
    JobFactory.create_batch(5, queue=factories.QueueFactory(name="mail"))
    hidden = [tag(job, "vip") for job in JobFactory.create_batch(5)]
    original = JobAdmin.get_queryset
    monkeypatch.setattr(JobAdmin, "get_queryset", lambda *args: original(*args).filter(queue__name="mail"))

    assert counts(get(operator))["pending"] == "4+"
    assert walk(operator, q="vip") == walk(operator, q=f"#{hidden[0].pk}") == []
    monkeypatch.setattr(JobAdmin, "get_queryset", lambda *args: original(*args).none())
    assert walk(operator, q="vip") == walk(operator) == []


def test_a_subclass_can_add_a_filter_and_replace_the_search(operator, monkeypatch):
    urgent, normal = JobFactory(priority=5), JobFactory()
    monkeypatch.setattr(JobAdmin, "list_filter", (*JobAdmin.list_filter, UrgentFilter))

    for params in ({}, {"q": "receipt"}):
        page = get(operator, urgent=1, **params)
        assert (ids(page), set(counts(page).values())) == ([urgent.pk], {""})
    assert not operator.get(list_url("job"), {"urgent": 1}).context["offers_for_all"]
    monkeypatch.setattr(JobAdmin, "get_search_results", lambda _, __, rows, q: (rows.filter(priority=q), False))
    assert ids(get(operator, q=0)) == [normal.pk]


def test_tag_links_find_tags_with_any_characters(operator):
    for name in ("two words", 'a "b" \\', "'a'", "“a”", "a=b"):
        job = tag(JobFactory(), name)
        assert ids(get(operator, q=tag_search(name))) == [job.pk], name


def test_search_works_with_server_side_binding(operator, monkeypatch, short_scans):
    jobs = [job for _ in range(6) for job in in_each_table({"n": 1})]
    monkeypatch.setattr(connection.connection, "cursor_factory", ServerBindingCursor)

    assert set(walk(operator, q="receipt n=1", queue=jobs[0].queue_id)) == {job.pk for job in jobs}
    assert len(walk(operator, state=0)) == 6


def test_old_jobs_are_found_behind_newer_ones(operator, short_scans):
    mail, acme = factories.QueueFactory(name="mail"), factories.TenantFactory(name="acme")
    in_mail, of_acme = JobFactory(queue=mail), JobFactory(tenant=acme)
    scheduled = JobFactory(scheduled=True, payload__arguments={"old": 1})
    just_finished = ArchivedJobFactory(arguments={"old": 1}, finished_at=timezone.now())
    JobFactory.create_batch(9)
    ArchivedJobFactory.create_batch(9)

    for job, params in [(in_mail, {"queue": mail.pk}), (of_acme, {"tenant": acme.pk}), (scheduled, {"state": 2})]:
        page = get(operator, **params)
        assert (ids(page), page.older_query) == ([job.pk], None)
    assert ids(get(operator, q="old=1")) == newest_first(scheduled, just_finished)


def test_paging_lists_each_match_once(operator, short_scans, monkeypatch):
    monkeypatch.setattr(JobAdmin, "list_per_page", 3)
    queues = [factories.QueueFactory(name=name) for name in "ab"]
    pending = [JobFactory(queue=queues[number % 2], priority=number % 3) for number in range(14)]
    parked = JobFactory.create_batch(10, state=JobState.PARKED, parked_on=-1, parked_reason=4)
    finished = ArchivedJobFactory.create_batch(9, finished_at=ago(days=2))
    tagged = [tag(job, "receipt") for job in pending[::3] + finished[::3]]

    assert walk(operator, state=0) == newest_first(*pending)
    assert walk(operator, queue=queues[0].pk) == newest_first(*pending[::2])
    assert walk(operator, q="receipt") == newest_first(*pending, *parked, *finished)
    assert walk(operator, q="tag:receipt") == newest_first(*tagged)
    first = get(operator, q="receipt")
    second = follow(operator, first, first.older_query)
    assert ids(follow(operator, second, second.newer_query)) == ids(first)


@pytest.mark.parametrize("params", [{"q": "rare=1"}, {"state": 11}, {"state": 11, "before": 10**9}])
def test_incomplete_page_links_to_a_deeper_scan(operator, short_scans, params):
    rare = ArchivedJobFactory(state=JobState.CANCELLED, arguments={"rare": 1}, finished_at=ago(days=2))
    newer = ArchivedJobFactory.create_batch(9)

    page = get(operator, **params)
    further = follow(operator, page, page.further_query)

    assert (ids(page), ids(further), further.further_query) == ([], [rare.pk], None)
    if page.search:
        assert [scan["back_to"] for scan in page.coverage()] == [newer[-4].created_at]


def test_new_jobs_do_not_shift_the_next_page(operator, short_scans, monkeypatch):
    monkeypatch.setattr(JobAdmin, "list_per_page", 2)
    jobs = JobFactory.create_batch(6)
    first = get(operator, state=0)
    JobFactory.create_batch(6)

    assert ids(follow(operator, first, first.older_query)) == newest_first(*jobs[2:4])


def test_without_a_backlog_a_search_reads_more_of_the_archive(operator, short_scans, monkeypatch):
    monkeypatch.setattr(changelist, "ARCHIVE_SCALE", 10)
    wanted = factories.ArchivedJobFactory(arguments={"invoice": 9})
    factories.ArchivedJobFactory.create_batch(20)
    page = operator.get(list_url("job"), {"q": "invoice=9"}).context["cl"]
    assert [job.pk for job in page.result_list] == [wanted.pk]
    assert not page.older_query


def test_large_payloads_shorten_a_batch(operator, short_scans):
    arguments = {"n": 1, "numbers": [hash((number, 1)) for number in range(500)]}
    jobs = ArchivedJobFactory.create_batch(3, arguments=arguments, finished_at=ago(days=2))

    assert ids(get(operator, q="n=1")) == [jobs[-1].pk]
    assert walk(operator, q="n=1") == newest_first(*jobs)


def test_odd_input_never_fails(operator):
    in_each_table()
    for query in [
        '"',
        "a=",
        "=",
        "a..b=\\",
        'a="\\""',
        "tag:",
        'tag:""',
        "id:x",
        "%s {}",
        "a=-0",
        "$.*=😀",
        "9" * 900,
        "a=\x01",
    ]:
        assert ids(get(operator, q=query)) == [], query
    for query in ["x" * 2_000, " ".join(map(str, range(20))), "\x00"]:
        assert levels_of(operator.get(list_url("job"), {"q": query})) == ["error"]
    for query in ["since=x", "since=", "tenant=x", "worker=x", "prefetched=2", "state=0&before=1~x"]:
        assert operator.get(f"{list_url('job')}?{query}").url.endswith("?e=1")


def test_actions_on_all_matching_jobs_apply_or_refuse_every_filter(operator):
    acme = factories.TenantFactory(name="acme")
    recent = JobFactory(tenant=acme)
    kept = {JobFactory(), JobFactory(tenant=acme, created_at=ago(hours=2))}
    old_dead = ArchivedJobFactory(dead=True, finished_at=ago(hours=2))
    ArchivedJobFactory(dead=True, created_at=ago(hours=2))

    def post(model, path):
        return levels_of(operator.post(list_url(model) + path, {CONFIRMED: "1", "reason": "test"}, follow=True))

    for query in ("state=0&worker=1", "state=0&prefetched=1", "state=0&q=x"):
        assert post("job", f"cancel/?{query}") == ["warning"]
    for query in ("since=all", "q=+", "state=0&since=x", "worker=x", "prefetched=2", "run_group=0", "fingerprint=x"):
        assert post("job", f"cancel/?{query}") == ["error"]
    assert set(Job.objects.all()) == {recent, *kept}
    post("job", f"cancel/?tenant={acme.pk}&since=1h")
    post("deadletter", "discard/?state=13&since=1h")
    assert set(Job.objects.all()) == kept
    assert DeadLetter.objects.get().pk == old_dead.pk


def test_lists_take_at_most_15_queries(staff_with, short_scans):
    viewer = staff_with(
        *(f"view_{each}" for each in ("job", "archivedjob", "deadletter", "execution", "worker", "rungroup"))
    )
    group, worker = factories.RunGroupFactory(), factories.JobProgressFactory().job.worker
    for _ in range(6):
        in_each_table({"n": 987654321}, run_group=group)

    for model in ("job", "archivedjob", "deadletter"):
        for params in (
            {},
            {"since": "1h"},
            {"worker": worker.pk},
            {"q": "987654321"},
            {"q": "receipt", "run_group": group.pk},
        ):
            with CaptureQueriesContext(connection) as queries:
                get(viewer, model, **params)
            assert len(queries) <= 15, (model, params)
