"""Operators open and close breakers: audited, by permission, and their jobs wait or run again."""

import pytest
from django.contrib.auth.models import Permission, User

from django_pgbroker import InvalidOption, NotPermitted, UnknownBreaker, close_breaker, open_breaker
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import AuditEntry, Breaker, BreakerChange, Job
from django_pgbroker.operations.failures.breaker_overview import find_breaker, list_breakers, read_history
from tests.factories import JobFactory, JobTypeFactory
from tests.messages import mentioning

pytestmark = pytest.mark.django_db

RULES = {"failure_count": 5, "failure_share": 0.5, "window_seconds": 60, "open_seconds": 60, "probe_count": 1}


@pytest.fixture
def breaker():
    job_type = JobTypeFactory(name="shop.charge")
    return Breaker.objects.create(name="type:shop.charge", job_type_ids=[job_type.pk], **RULES)


def test_one_that_is_opened_by_hand_stays_open_and_is_audited(breaker):
    assert open_breaker("type:shop.charge", actor="ada", reason="the bank asked us") is True
    breaker.refresh_from_db()
    assert (breaker.state, breaker.probes_at, breaker.changed_by) == (BreakerState.OPEN, None, "ada")
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.target) == ("breaker.open", {"breaker": "type:shop.charge"})
    assert (entry.before, entry.after) == ({"state": "closed"}, {"state": "open"})
    assert open_breaker("type:shop.charge", actor="grace") is False
    assert AuditEntry.objects.count() == 1


def test_one_that_opened_by_itself_can_be_held_open(breaker):
    Breaker.objects.update(state=1, probes_at="2100-01-01T00:00Z")
    assert open_breaker("type:shop.charge", actor="ada") is True
    breaker.refresh_from_db()
    assert breaker.probes_at is None


def test_closing_wakes_what_waits_and_forgets_what_was_counted(breaker):
    Breaker.objects.update(state=1, window_failures=9, before_failures=3)
    job = JobFactory(
        job_type_id=breaker.job_type_ids[0],
        state=JobState.PARKED,
        parked_reason=ParkedReason.BREAKER,
        parked_on=-breaker.job_type_ids[0],
    )
    assert close_breaker("type:shop.charge", actor="ada") is True
    assert Job.objects.get(pk=job.pk).state == JobState.PENDING
    breaker.refresh_from_db()
    assert (breaker.state, breaker.window_failures, breaker.before_failures) == (0, 0, 0)
    assert close_breaker("type:shop.charge", actor="ada") is False


def test_what_is_barred_for_another_reason_stays(breaker):
    Breaker.objects.update(state=1)
    Breaker.objects.create(name="resource:bank", job_type_ids=breaker.job_type_ids, state=1, **RULES)
    job = JobFactory(
        job_type_id=breaker.job_type_ids[0],
        state=JobState.PARKED,
        parked_reason=ParkedReason.BREAKER,
        parked_on=-breaker.job_type_ids[0],
    )
    close_breaker("type:shop.charge", actor="ada")
    assert Job.objects.get(pk=job.pk).state == JobState.PARKED


def test_an_unknown_name_is_refused_with_the_one_that_was_meant(breaker):
    with pytest.raises(UnknownBreaker, match="'type:shop.charge'"):
        open_breaker("type:shop.chrage", actor="ada")
    with pytest.raises(InvalidOption, match=mentioning("type:")):
        open_breaker("", actor="ada")
    with pytest.raises(UnknownBreaker, match="'type:shop.charge'"):
        find_breaker("type:shop.chage")


def test_a_user_needs_the_permission(breaker):
    user = User.objects.create_user("ada")
    with pytest.raises(NotPermitted, match="trip_breaker"):
        open_breaker("type:shop.charge", actor=user)
    assert not AuditEntry.objects.exists()
    user.user_permissions.add(Permission.objects.get(codename="trip_breaker"))
    assert open_breaker("type:shop.charge", actor=User.objects.get(pk=user.pk)) is True


def test_they_are_listed_with_what_they_guard_and_tripped_ones_come_first(breaker):
    Breaker.objects.create(name="resource:bank", state=1, changed_by="ada", **RULES)
    Breaker.objects.filter(pk=breaker.pk).update(window_failures=2, window_successes=3, before_failures=1)
    first, second = list_breakers()
    assert (first.name, first.state, first.is_tripped) == ("resource:bank", "open", True)
    assert (second.job_types, second.failures, second.successes) == (("shop.charge",), 3, 3)


def test_the_history_tells_who_and_why_the_latest_first(breaker):
    open_breaker("type:shop.charge", actor="ada", reason="the bank asked us")
    close_breaker("type:shop.charge", actor="grace")
    latest, first = read_history(breaker.pk)
    assert (latest.from_state, latest.to_state, latest.actor) == ("open", "closed", "grace")
    assert (first.actor, first.reason) == ("ada", "the bank asked us")
    assert BreakerChange.objects.count() == 2
