"""Quarantining and releasing job types and errors, including permissions, auditing and parked jobs."""

import pytest
from django.contrib.auth.models import Permission, User

from django_pgbroker import (
    ErrorGroupNotFound,
    InvalidName,
    InvalidOption,
    NotPermitted,
    UnknownJobType,
    quarantine_error,
    quarantine_job_type,
    release_error,
    release_job_type,
)
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import AuditEntry, ErrorGroup, Job, JobType
from django_pgbroker.registry import JobType as Registered
from django_pgbroker.registry import registry
from tests.factories import JobFactory, JobTypeFactory

pytestmark = pytest.mark.django_db

FINGERPRINT = 0x0123_4567_89AB_CDEF


@pytest.fixture
def job_type():
    return JobTypeFactory(name="shop.charge")


@pytest.fixture
def group():
    return ErrorGroup.objects.create(
        fingerprint=FINGERPRINT,
        error_class="builtins.ValueError",
        first_seen_at="2026-01-01T00:00Z",
        last_seen_at="2026-01-01T00:00Z",
        last_job_id=1,
    )


def parked(job_type, key):
    return JobFactory(job_type=job_type, state=JobState.PARKED, parked_reason=ParkedReason.QUARANTINE, parked_on=key)


def test_quarantine_records_actor_and_reason_and_is_idempotent(job_type):
    assert quarantine_job_type("shop.charge", actor="ada", reason="it eats memory") is True
    job_type.refresh_from_db()
    assert job_type.is_quarantined
    assert (job_type.quarantined_by, job_type.quarantine_reason) == ("ada", "it eats memory")
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.target) == ("job_type.quarantine", {"job_type": "shop.charge"})
    assert quarantine_job_type("shop.charge", actor="grace") is False
    assert AuditEntry.objects.count() == 1


def test_release_unparks_jobs_and_resets_death_count(job_type):
    quarantine_job_type("shop.charge", actor="ada", reason="it eats memory")
    JobType.objects.update(death_count=7, deaths_since="2026-01-01T00:00Z")
    job = parked(job_type, -job_type.pk)
    assert release_job_type("shop.charge", actor="grace") is True
    job_type.refresh_from_db()
    assert (job_type.quarantined_at, job_type.quarantined_by, job_type.death_count) == (None, None, 0)
    assert Job.objects.get(pk=job.pk).state == JobState.PENDING
    entry = AuditEntry.objects.latest("id")
    assert entry.before == {"is_quarantined": True, "quarantine_reason": "it eats memory"}
    assert release_job_type("shop.charge", actor="grace") is False


def test_unknown_and_invalid_job_type_names_are_rejected(job_type):
    with pytest.raises(UnknownJobType, match="'shop.charge'"):
        quarantine_job_type("shop.chrage", actor="ada")
    with pytest.raises(InvalidName):
        quarantine_job_type("no such name", actor="ada")


@pytest.mark.parametrize("given", [FINGERPRINT, "0123456789abcdef"])
def test_error_is_quarantined_by_integer_or_hex_fingerprint(group, given):
    assert quarantine_error(given, actor="ada", reason="wait for the fix") is True
    group.refresh_from_db()
    assert (group.quarantined_by, group.quarantine_reason) == ("ada", "wait for the fix")
    assert AuditEntry.objects.get().target == {"error": "0123456789abcdef", "class": "builtins.ValueError"}
    assert quarantine_error(given, actor="ada") is False


def test_releasing_error_unparks_its_jobs(group, job_type):
    quarantine_error(FINGERPRINT, actor="ada")
    job = parked(job_type, -FINGERPRINT)
    assert release_error(FINGERPRINT, actor="ada") is True
    assert Job.objects.get(pk=job.pk).state == JobState.PENDING
    assert AuditEntry.objects.latest("id").after == {"is_quarantined": False, "jobs": 1}
    assert release_error(FINGERPRINT, actor="ada") is False


def test_release_unparks_jobs_even_if_error_is_not_quarantined(group, job_type):
    job = parked(job_type, -FINGERPRINT)
    assert release_error(FINGERPRINT, actor="ada") is True
    assert Job.objects.get(pk=job.pk).state == JobState.PENDING


@pytest.mark.parametrize("given", [0, -1, 2**63, True, "xyz", "0123456789abcdeg", 1.5, None])
def test_invalid_fingerprint_is_rejected(given):
    with pytest.raises(InvalidOption, match="fingerprint"):
        quarantine_error(given, actor="ada")


def test_all_names_of_a_job_type_are_quarantined_and_released_together(job_type):
    registry.register(Registered("shop.bill", lambda: None, aliases=("shop.charge", "shop.never_stored")))
    try:
        JobTypeFactory(name="shop.bill")
        assert quarantine_job_type("shop.bill", actor="ada") is True
        assert [each.is_quarantined for each in JobType.objects.filter(name__in=["shop.bill", "shop.charge"])] == [
            True, True,
        ]  # fmt: skip
        assert release_job_type("shop.charge", actor="ada") is True
        assert not JobType.objects.filter(quarantined_at__isnull=False).exists()
    finally:
        for name in ("shop.bill", "shop.charge", "shop.never_stored"):
            registry.forget(name)


def test_unknown_fingerprint_raises_not_found():
    with pytest.raises(ErrorGroupNotFound, match="0000000000000007"):
        quarantine_error(7, actor="ada")


@pytest.mark.parametrize(
    ("action", "target", "codename"),
    [
        (quarantine_job_type, "shop.charge", "quarantine_job_type"),
        (release_job_type, "shop.charge", "quarantine_job_type"),
        (quarantine_error, FINGERPRINT, "quarantine_error"),
        (release_error, FINGERPRINT, "quarantine_error"),
    ],
)
def test_quarantine_actions_require_permission(job_type, group, action, target, codename):
    user = User.objects.create_user("ada")
    with pytest.raises(NotPermitted, match=codename):
        action(target, actor=user)
    assert not AuditEntry.objects.exists()
    user.user_permissions.add(Permission.objects.get(codename=codename))
    action(target, actor=User.objects.get(pk=user.pk))
