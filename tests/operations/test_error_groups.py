"""Listing, filtering, muting and annotating error groups, including permissions and auditing."""

from datetime import timedelta

import pytest
from django.contrib.auth import get_user_model
from django.db import transaction
from django.utils import timezone

from django_pgbroker import (
    ErrorFilter,
    ErrorGroupNotFound,
    InvalidName,
    InvalidOption,
    JobFilter,
    NotPermitted,
    UnknownJobType,
    UnknownQueue,
    find_error,
    list_errors,
    mute_error,
    note_error,
    redrive_jobs,
    unmute_error,
)
from django_pgbroker.domain.failures.error_filter import EVERY_ERROR
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import AuditEntry, ErrorGroup
from django_pgbroker.operations.failures import error_groups
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from django_pgbroker.operations.queries.job_list import list_jobs
from tests import factories
from tests.messages import mentioning

pytestmark = pytest.mark.django_db

MINUTE = timedelta(minutes=1)


def create_group(number: int = 42, *, age: timedelta = MINUTE, queue: str = "default", **fields):
    group = factories.ErrorGroupFactory(fingerprint=number, last_seen_at=timezone.now() - age, **fields)
    factories.ErrorGroupMemberFactory(fingerprint=number, queue__name=queue)
    return group


def list_fingerprints(chosen: ErrorFilter = EVERY_ERROR, **options):
    return [group.fingerprint for group in list_errors(chosen, **options).rows]


def test_most_recently_seen_group_is_listed_first():
    create_group(1, age=3 * MINUTE), create_group(2, age=MINUTE), create_group(3, age=2 * MINUTE)
    assert list_fingerprints() == [2, 3, 1]


@pytest.mark.parametrize(
    ("chosen", "other"),
    [
        ({"dead": True}, {"dead": False}),
        ({"muted": True}, {"muted": False}),
        ({"quarantined": True}, {"quarantined": False}),
        ({"text": "REFUSED 100%"}, {"text": "reset_"}),
        ({"since": -MINUTE * 90}, None),
        ({"queue": "mail"}, {"queue": "default"}),
    ],
    ids=lambda value: next(iter(value or {}), ""),
)
def test_each_filter_field_selects_matching_groups(chosen, other):
    now = timezone.now()
    create_group(
        1, age=MINUTE, queue="mail", dead_count=2, muted_at=now, quarantined_at=now, message="refused 100% of them"
    )
    create_group(2, age=120 * MINUTE, message="reset_by peer", dead_count=0)

    def build_filter(parts):
        return ErrorFilter(**{key: now + each if key == "since" else each for key, each in parts.items()})

    assert list_fingerprints(build_filter(chosen)) == [1]
    if other:
        assert list_fingerprints(build_filter(other)) == [2]


def test_a_group_is_found_by_the_job_types_and_tenants_of_its_members():
    create_group(1), create_group(2)
    factories.ErrorGroupMemberFactory(fingerprint=1, job_type__name="a.b", tenant__name="acme")
    assert list_fingerprints(ErrorFilter(job_type="a.b")) == list_fingerprints(ErrorFilter(tenant="acme")) == [1]
    assert list_fingerprints(ErrorFilter(job_type="a.b", tenant="default")) == []
    [group] = list_errors(ErrorFilter(tenant="acme")).rows
    assert (group.tenant_count, group.job_type_count) == (2, 2)


def test_unknown_names_in_filter_are_rejected():
    create_group(queue="mail")
    with pytest.raises(UnknownQueue, match=mentioning("mial", "mail")):
        list_errors(ErrorFilter(queue="mial"))
    with pytest.raises(UnknownJobType):
        list_errors(ErrorFilter(job_type="a.c"))
    with pytest.raises(InvalidOption, match=mentioning("acme")):
        list_errors(ErrorFilter(tenant="acme"))
    with pytest.raises(InvalidName):
        ErrorFilter(queue="no\nqueue")


@pytest.mark.parametrize("given", [{"dead": 1}, {"text": ""}, {"since": timezone.now().replace(tzinfo=None)}])
def test_invalid_filter_is_rejected(given):
    with pytest.raises(InvalidOption):
        ErrorFilter(**given)


def test_pagination_returns_each_group_once_despite_equal_timestamps():
    when = timezone.now()
    for number in range(1, 8):
        factories.ErrorGroupFactory(fingerprint=number, last_seen_at=when - MINUTE * (number // 4))
    found, before = [], None
    for _ in range(4):
        page = list_errors(before=before, limit=2)
        found.append([group.fingerprint for group in page.rows])
        before = page.next_before
    assert found == [[3, 2], [1, 7], [6, 5], [4]]
    assert before is None


def test_unindexed_filter_scans_a_bounded_number_of_groups(monkeypatch):
    monkeypatch.setattr(error_groups, "WINDOW_ROWS", 3)
    create_group(1, age=MINUTE * 9, message="rare")
    for number in range(2, 6):
        create_group(number)
    page = list_errors(ErrorFilter(text="rare"))
    assert page.rows == ()
    assert list_fingerprints(ErrorFilter(text="rare"), before=page.next_before) == [1]


@pytest.mark.parametrize("position", ["", "x", "1-", "-1", "1-zz", "\x00"])
def test_invalid_page_position_is_rejected(position):
    with pytest.raises(InvalidOption, match="position"):
        list_errors(before=position)


def test_find_error_returns_members_and_latest_dead_letters():
    create_group(42, dead_count=1)
    dead = [factories.ArchivedJobFactory(dead=True).pk for _ in range(12)]
    factories.ArchivedJobFactory(dead=True, fingerprint=43)
    detail = find_error(write_fingerprint(42))
    assert (detail.group.pk, [member.queue.name for member in detail.members]) == (42, ["default"])
    assert [job.pk for job in detail.dead_letters] == dead[:1:-1]


def test_unknown_group_raises_not_found():
    for call in (find_error, lambda number: mute_error(number, actor="ada")):
        with pytest.raises(ErrorGroupNotFound, match="000000000000002a"):
            call(42)
    assert not AuditEntry.objects.exists()


def test_mute_records_actor_and_reason_and_is_audited():
    create_group()
    assert mute_error("000000000000002a", actor="ada", reason="the bank is down")
    group = ErrorGroup.objects.get()
    assert (group.muted_by, group.mute_reason, group.muted_at is None) == ("ada", "the bank is down", False)
    assert not mute_error(42, actor="grace", reason="the bank is down")
    assert mute_error(42, actor="grace", reason="still")
    assert unmute_error(42, actor="ada")
    assert not unmute_error(42, actor="ada")
    assert ErrorGroup.objects.get().muted_at is None
    entries = AuditEntry.objects.order_by("pk")
    assert [(each.action, each.actor, each.target) for each in entries] == [
        ("error.mute", "ada", {"error": "000000000000002a"}),
        ("error.mute", "grace", {"error": "000000000000002a"}),
        ("error.unmute", "ada", {"error": "000000000000002a"}),
    ]


def test_note_replaces_previous_note_and_empty_note_clears_it():
    create_group()
    assert note_error(42, "  see the runbook\r\nask the bank  ", actor="ada")
    assert ErrorGroup.objects.get().note == "see the runbook\nask the bank"
    assert not note_error(42, "see the runbook\nask the bank", actor="ada")
    assert note_error(42, "", actor="grace")
    assert ErrorGroup.objects.get().note is None
    last = AuditEntry.objects.order_by("-pk").first()
    assert (last.before, last.after) == ({"note": "see the runbook\nask the bank"}, {"note": None})


@pytest.mark.parametrize("note", ["x" * 2_001, "a\x00b", "\x1b[2J", "\ud800", 7, None])
def test_invalid_note_is_rejected(note):
    create_group()
    with pytest.raises(InvalidOption, match=mentioning("2,000")):
        note_error(42, note, actor="ada")


@pytest.mark.parametrize("act", [mute_error, unmute_error, lambda number, **more: note_error(number, "x", **more)])
def test_user_without_permission_changes_nothing(act):
    create_group(muted_at=timezone.now())
    before = ErrorGroup.objects.values().get()
    with pytest.raises(NotPermitted, match=r"django_pgbroker\.(mute|note)_error"):
        act(42, actor=get_user_model().objects.create_user("ada"))
    assert ErrorGroup.objects.values().get() == before
    assert not AuditEntry.objects.exists()


def test_mute_rolls_back_with_callers_transaction():
    create_group()
    with transaction.atomic():
        mute_error(42, actor="ada")
        transaction.set_rollback(True)
    assert ErrorGroup.objects.get().muted_at is None
    assert not AuditEntry.objects.exists()


def test_redrive_by_fingerprint_appears_in_audit_log_of_group():
    create_group()
    wanted, other = factories.ArchivedJobFactory(dead=True), factories.ArchivedJobFactory(dead=True, fingerprint=43)
    mute_error(42, actor="ada")
    report = redrive_jobs(JobFilter(fingerprint=42), actor="ada", reason="fixed")
    assert report.ids == (wanted.pk,)
    assert [row.pk for row in list_jobs(JobFilter(fingerprint=43)).rows] == [other.pk]
    audit_entries = read_audit(AuditQuery(error=write_fingerprint(42))).rows
    assert [entry.action for entry in audit_entries] == ["job.redrive", "error.mute"]
    assert read_audit(AuditQuery(error=43)).rows == ()
