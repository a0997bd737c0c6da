"""The admin pages of error groups: contents, links, actions and query counts."""

import re
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker.admin.failures.error_group import ErrorGroupChangeList
from django_pgbroker.models import ArchivedJob, AuditEntry, ErrorGroup, Job
from tests import factories
from tests.admin.pages import detail_url, list_url, notices_in, url_of
from tests.messages import mentions, numbers_in

pytestmark = pytest.mark.django_db

MAX_BIGINT = 2**63 - 1
HEX = f"{MAX_BIGINT:016x}"


def make(number: int = MAX_BIGINT, **fields: Any) -> Any:
    group = factories.ErrorGroupFactory(fingerprint=number, **fields)
    factories.ErrorGroupMemberFactory(fingerprint=number)
    return group


def make_dead(number: int = MAX_BIGINT, **fields: Any) -> Any:
    return factories.ArchivedJobFactory(dead=True, fingerprint=number, **fields)


def shown(response: Any) -> list[int]:
    return [row.pk for row in response.context["cl"].result_list]


def test_list_shows_error_counts_and_badges(operator: Client):
    make(dead_count=1_234, seen_count=5_678, muted_at=timezone.now(), note="known")
    page = operator.get(list_url("errorgroup")).content.decode()
    for words in (
        "CardRefused",
        "the bank refused card 7",
        "1,234",
        "5,678",
        'pgb-muted">muted</span>',
        'pgb-noted">',
    ):
        assert words in page


def test_list_is_paged_by_most_recently_seen(operator: Client, monkeypatch):
    monkeypatch.setattr("django_pgbroker.admin.failures.error_group.ErrorGroupAdmin.list_per_page", 2)
    when = timezone.now()
    for number in range(1, 8):
        factories.ErrorGroupFactory(fingerprint=number, last_seen_at=when - timedelta(minutes=number // 4))
    page, found = operator.get(list_url("errorgroup")), []
    while True:
        found.append(shown(page))
        if not (query := page.context["cl"].older_query):
            break
        page = operator.get(list_url("errorgroup") + query)
    assert found == [[3, 2], [1, 7], [6, 5], [4]]
    back = operator.get(list_url("errorgroup") + page.context["cl"].newer_query)
    assert shown(back) == [6, 5]


def test_each_filter_selects_matching_groups(operator: Client):
    now = timezone.now()
    make(1, dead_count=1, muted_at=now, quarantined_at=now), make(2)
    other = factories.ErrorGroupMemberFactory(fingerprint=1, queue__name="mail", job_type__name="a.b")
    for query, found in (
        ("dead=1", [1]), ("dead=0", [2]), ("muted=1", [1]), ("muted=0", [2]), ("quarantined=1", [1]),
        (f"queue={other.queue_id}", [1]), (f"job_type={other.job_type_id}", [1]), (f"q={1:016x}", [1]), ("q=zz", []),
    ):  # fmt: skip
        assert shown(operator.get(f"{list_url('errorgroup')}?{query}")) == found, query
    for query in ("queue=x", "before=1", "before=1-2-3", f"before={'9' * 30}-1"):
        assert operator.get(f"{list_url('errorgroup')}?{query}").status_code in {200, 302}


def test_filter_scans_a_bounded_window_and_links_to_the_next(operator: Client, monkeypatch):
    monkeypatch.setattr(ErrorGroupChangeList, "window_rows", 3)
    now = timezone.now()
    factories.ErrorGroupFactory(fingerprint=1, last_seen_at=now - timedelta(hours=1), muted_at=now)
    for number in range(2, 7):
        factories.ErrorGroupFactory(fingerprint=number, last_seen_at=now - timedelta(minutes=number))
    page = operator.get(f"{list_url('errorgroup')}?muted=1")
    assert shown(page) == []
    page = operator.get(list_url("errorgroup") + page.context["cl"].older_query)
    assert shown(page) == [1]


def test_error_page_links_to_dead_letters_and_latest_job(operator: Client):
    dead = make_dead()
    make_dead(42)
    group = make(dead_count=1, last_job_id=dead.pk, note="ask the bank", noted_by="ada")
    page = operator.get(url_of("errorgroup", group)).content.decode()
    assert f'{list_url("deadletter")}?fingerprint={HEX}"' in page
    for words in ("ask the bank", "in charge", "shop.<wbr>send_<wbr>receipt", detail_url("deadletter", dead.pk)):
        assert words in page
    assert shown(operator.get(f"{list_url('deadletter')}?fingerprint={HEX}")) == [dead.pk]
    assert operator.get(f"{list_url('deadletter')}?fingerprint=zz").status_code == 302


def test_failures_link_to_their_error_group(operator: Client):
    make()
    dead = make_dead()
    execution = factories.ExecutionFactory(failed=True, fingerprint=MAX_BIGINT, job_id=dead.pk)
    rows = {"deadletter": dead, "archivedjob": dead, "execution": execution}
    for model, row in rows.items():
        assert detail_url("errorgroup", MAX_BIGINT) in operator.get(url_of(model, row)).content.decode(), model


def test_dead_letters_are_hidden_without_view_permission(staff_with: Callable[..., Client]):
    dead = make_dead()
    group = make(dead_count=1)
    page = staff_with("view_errorgroup").get(url_of("errorgroup", group)).content.decode()
    assert f"job {dead.pk}" not in page


def press(browser: Client, action: str, **sent: str) -> Any:
    url = f"{list_url('errorgroup')}{MAX_BIGINT}/{action}/"
    return browser.post(url, {"confirmed": "1", **sent}, follow=True)


def test_redrive_and_discard_affect_only_this_errors_dead_letters(operator: Client):
    make(dead_count=2)
    mine, other = make_dead(), make_dead(42)
    asked = operator.post(f"{list_url('errorgroup')}{MAX_BIGINT}/redrive/")
    assert numbers_in(asked.context["choice"].remark)[0] == 1

    assert numbers_in(notices_in(press(operator, "redrive", reason="fixed").content.decode(), "success")) == [mine.pk]
    assert Job.objects.get().pk == mine.pk
    second = make_dead()
    press(operator, "discard", reason="too old")
    assert mentions(ArchivedJob.objects.get(pk=second.pk).reason, "root", "too old")
    assert ArchivedJob.objects.filter(state=13).get().pk == other.pk
    entries = AuditEntry.objects.order_by("pk")
    assert [entry.target["filter"]["fingerprint"] for entry in entries] == [HEX, HEX]


def test_rate_limited_redrive_runs_as_a_background_job(operator: Client):
    factories.JobTypeFactory(name="pgbroker.change_jobs")
    make(dead_count=1)
    make_dead()
    page = press(operator, "redrive", per_second="5").content.decode()
    assert numbers_in(notices_in(page, "success")) == [Job.objects.get().pk]
    assert Job.objects.get().job_type.name == "pgbroker.change_jobs"


def test_mute_unmute_and_note(operator: Client):
    group = make()
    press(operator, "mute", reason="known")
    assert ErrorGroup.objects.get().mute_reason == "known"
    page = operator.get(url_of("errorgroup", group)).content.decode()
    assert f"{MAX_BIGINT}/unmute/" in page
    assert f"{MAX_BIGINT}/mute/" not in page
    press(operator, "unmute")
    press(operator, "note", note="see the runbook\nchapter 4")
    group.refresh_from_db()
    assert (group.muted_at, group.note, group.noted_by) == (None, "see the runbook\nchapter 4", "root")
    assert "chapter 4" in operator.post(f"{list_url('errorgroup')}{MAX_BIGINT}/note/").content.decode()


def test_redrive_and_discard_are_hidden_without_dead_letters(operator: Client):
    page = operator.get(url_of("errorgroup", make())).content.decode()
    assert f"{MAX_BIGINT}/redrive/" not in page
    assert f"{MAX_BIGINT}/discard/" not in page


def test_fingerprint_filter_applies_to_a_bulk_redrive(operator: Client):
    make(dead_count=1)
    mine, _ = make_dead(), make_dead(42)
    url = f"{list_url('deadletter')}redrive/?fingerprint={HEX}"
    assert mentions(operator.post(url).context["title"], 1, HEX)
    operator.post(url, {"confirmed": "1"})
    assert Job.objects.get().pk == mine.pk


def test_query_count_is_independent_of_the_number_of_dead_letters(operator: Client):
    group = make(dead_count=1)
    make_dead()
    with CaptureQueriesContext(connection) as with_one:
        operator.get(url_of("errorgroup", group))
    for _ in range(60):
        make_dead()
    for n in range(60):
        factories.ErrorGroupMemberFactory(fingerprint=MAX_BIGINT, tenant__name=f"tenant-{n}")
    with CaptureQueriesContext(connection) as with_many:
        page = operator.get(url_of("errorgroup", group)).content.decode()
    assert len(with_many) == len(with_one) <= 14
    assert page.count("tenant-") == 49
    for query in with_many:
        # Every count has a limit.
        assert "count(" not in query["sql"].lower() or re.search(r"limit 10*::bigint", query["sql"])
