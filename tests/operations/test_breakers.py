"""Opening, closing and listing circuit breakers, including permissions, auditing and parked jobs."""

import pytest
from django.contrib.auth.models import Permission, User

from django_pgbroker import InvalidOption, NotPermitted, UnknownBreaker, close_breaker, open_breaker
from django_pgbroker.domain.failures.breakers import BreakerState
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


def test_manually_opened_breaker_stays_open_and_is_audited(breaker):
    assert open_breaker("type:shop.charge", actor="ada", reason="the bank asked us") is True
    breaker.refresh_from_db()
    assert (breaker.state, breaker.probes_at, breaker.changed_by) == (BreakerState.OPEN, None, "ada")
    entry = AuditEntry.objects.get()
    assert (entry.action, entry.target) == ("breaker.open", {"breaker": "type:shop.charge"})
    assert (entry.before, entry.after) == ({"state": "closed"}, {"state": "open"})
    assert open_breaker("type:shop.charge", actor="grace") is False
    assert AuditEntry.objects.count() == 1


def test_opening_a_tripped_breaker_cancels_its_probes(breaker):
    Breaker.objects.update(state=1, probes_at="2100-01-01T00:00Z")
    assert open_breaker("type:shop.charge", actor="ada") is True
    breaker.refresh_from_db()
    assert breaker.probes_at is None


def test_close_unparks_jobs_and_resets_failure_counts(breaker):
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


def test_job_stays_parked_while_another_breaker_is_open(breaker):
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


def test_unknown_breaker_error_suggests_closest_name(breaker):
    with pytest.raises(UnknownBreaker, match="'type:shop.charge'"):
        open_breaker("type:shop.chrage", actor="ada")
    with pytest.raises(InvalidOption, match=mentioning("type:")):
        open_breaker("", actor="ada")
    with pytest.raises(UnknownBreaker, match="'type:shop.charge'"):
        find_breaker("type:shop.chage")


def test_open_breaker_requires_permission(breaker):
    user = User.objects.create_user("ada")
    with pytest.raises(NotPermitted, match="trip_breaker"):
        open_breaker("type:shop.charge", actor=user)
    assert not AuditEntry.objects.exists()
    user.user_permissions.add(Permission.objects.get(codename="trip_breaker"))
    assert open_breaker("type:shop.charge", actor=User.objects.get(pk=user.pk)) is True


def test_list_shows_job_types_and_puts_tripped_breakers_first(breaker):
    Breaker.objects.create(name="resource:bank", state=1, changed_by="ada", **RULES)
    Breaker.objects.filter(pk=breaker.pk).update(window_failures=2, window_successes=3, before_failures=1)
    first, second = list_breakers()
    assert (first.name, first.state, first.is_tripped) == ("resource:bank", "open", True)
    assert (second.job_types, second.failures, second.successes) == (("shop.charge",), 3, 3)


def test_history_lists_actor_and_reason_newest_first(breaker):
    open_breaker("type:shop.charge", actor="ada", reason="the bank asked us")
    close_breaker("type:shop.charge", actor="grace")
    latest, first = read_history(breaker.pk)
    assert (latest.from_state, latest.to_state, latest.actor) == ("open", "closed", "grace")
    assert (first.actor, first.reason) == ("ada", "the bank asked us")
    assert BreakerChange.objects.count() == 2
