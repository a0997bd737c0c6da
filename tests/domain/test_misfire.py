"""Misfire policies: which missed occurrences run, how the rest are reported, and the limit on bursts."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.misfire import MAX_DUE, Due, MisfirePolicy, MisfireRule, decide
from django_pgbroker.domain.schedules.occurrence_header import Missed
from django_pgbroker.domain.schedules.recurrence import Recurrence
from tests.messages import mentions

HOURLY = Recurrence(cron="0 * * * *", zone="UTC")
EVERY_SECOND = Recurrence(cron="* * * * * *", has_seconds=True, zone="UTC")
GRACE = timedelta(minutes=5)


def at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def hours(decision) -> list[int]:
    return [each.scheduled_for.hour for each in decision.due]


def after_outage(policy: str, now: str = "2026-05-05T13:30Z", **options):
    """Return the decision for an hourly schedule that has been due since 10:00."""
    rule = MisfireRule(MisfirePolicy(policy), grace=GRACE, **options)
    return decide(HOURLY, rule, at("2026-05-05T10:00Z"), at(now))


@pytest.mark.parametrize("policy", MisfirePolicy)
def test_occurrence_within_grace_runs_under_every_policy(policy):
    decision = after_outage(policy, now="2026-05-05T10:05:00Z")

    assert decision[:3] == ((Due(at("2026-05-05T10:00Z")),), None, at("2026-05-05T11:00Z"))


@pytest.mark.parametrize("policy", MisfirePolicy)
def test_nothing_is_due_before_its_time(policy):
    decision = after_outage(policy, now="2026-05-05T09:59:59.999999Z")

    assert decision[:3] == ((), None, at("2026-05-05T10:00Z"))


def test_skip_drops_and_reports_missed_occurrences():
    decision = after_outage("skip")

    missed = Missed(4, True, at("2026-05-05T10:00Z"), at("2026-05-05T13:00Z"))
    assert decision[:3] == ((), missed, at("2026-05-05T14:00Z"))


def test_skip_still_runs_on_time_occurrence():
    decision = after_outage("skip", now="2026-05-05T13:03Z")

    assert hours(decision) == [13]
    assert decision.dropped == Missed(3, True, at("2026-05-05T10:00Z"), at("2026-05-05T12:00Z"))


def test_run_once_runs_last_missed_occurrence_with_summary_of_all():
    decision = after_outage("run_once")

    missed = Missed(4, True, at("2026-05-05T10:00Z"), at("2026-05-05T13:00Z"))
    assert decision[:3] == ((Due(at("2026-05-05T13:00Z"), True, missed),), None, at("2026-05-05T14:00Z"))


def test_run_once_lets_on_time_occurrence_replace_missed_ones():
    decision = after_outage("run_once", now="2026-05-05T13:03Z")

    missed = Missed(3, True, at("2026-05-05T10:00Z"), at("2026-05-05T12:00Z"))
    assert decision.due == (Due(at("2026-05-05T13:00Z"), False, missed),)
    assert decision.dropped is None


def test_catch_up_runs_latest_occurrences_up_to_count_and_reports_rest():
    decision = after_outage("catch_up", count=2)

    assert decision.due == (Due(at("2026-05-05T12:00Z"), True), Due(at("2026-05-05T13:00Z"), True))
    assert decision.dropped == Missed(2, True, at("2026-05-05T10:00Z"), at("2026-05-05T11:00Z"))
    assert decision.next_run_at == at("2026-05-05T14:00Z")


def test_catch_up_runs_nothing_that_is_older_than_its_window():
    decision = after_outage("catch_up", window=timedelta(hours=2))

    assert hours(decision) == [12, 13]
    assert decision.dropped == Missed(2, True, at("2026-05-05T10:00Z"), at("2026-05-05T11:00Z"))


def test_catch_up_drops_nothing_within_its_limits():
    decision = after_outage("catch_up", now="2026-05-05T13:03Z")

    assert [(each.scheduled_for.hour, each.is_missed) for each in decision.due] == [
        (10, True), (11, True), (12, True), (13, False),
    ]  # fmt: skip
    assert decision.dropped is None


def test_catch_up_drops_everything_outside_its_window():
    decision = after_outage("catch_up", window=timedelta(minutes=6))

    assert decision.due == ()
    assert decision.dropped == Missed(4, True, at("2026-05-05T10:00Z"), at("2026-05-05T13:00Z"))


@pytest.mark.parametrize("policy", MisfirePolicy)
@pytest.mark.parametrize(
    "recurrence",
    [EVERY_SECOND, Recurrence(every=timedelta(seconds=1), zone="UTC")],
    ids=["cron", "interval"],
)  # fmt: skip
def test_decision_is_bounded_after_ten_year_outage(policy, recurrence):
    now = at("2026-05-05T10:00:00Z")
    rule = MisfireRule(policy, grace=timedelta(seconds=1), count=1000, window=timedelta(days=366))

    decision = decide(recurrence, rule, at("2016-05-05T10:00:00Z"), now)

    expected = MAX_DUE if policy is MisfirePolicy.CATCH_UP else 2
    assert len(decision.due) == expected
    missed = decision.dropped or decision.due[0].missed
    assert missed.first == at("2016-05-05T10:00:00Z")
    left = now - timedelta(seconds=1001 if policy is MisfirePolicy.CATCH_UP else 1)
    seconds = int((left - missed.first).total_seconds())
    assert (missed.count, missed.is_exact) == ((1000, False) if recurrence is EVERY_SECOND else (seconds, True))
    assert decision.next_run_at <= now + timedelta(seconds=1)


def test_long_catch_up_continues_across_decisions():
    rule = MisfireRule(MisfirePolicy.CATCH_UP, grace=timedelta(seconds=1), count=250)
    now, next_run_at = at("2026-05-05T10:00:00Z"), at("2026-05-05T09:00:00Z")

    made, dropped = [], []
    while next_run_at <= now:
        decision = decide(EVERY_SECOND, rule, next_run_at, now)
        assert 0 < len(decision.due) <= MAX_DUE
        made += [each.scheduled_for for each in decision.due]
        dropped += [decision.dropped] if decision.dropped else []
        next_run_at = decision.next_run_at

    # 250 missed occurrences, plus two that are still within the grace period.
    assert made == [now - timedelta(seconds=number) for number in range(251, -1, -1)]
    assert [each.last for each in dropped] == [now - timedelta(seconds=252)]


def test_ended_schedule_runs_last_occurrence_and_has_no_next():
    ending = Recurrence(cron="0 * * * *", zone="UTC", end=at("2026-05-05T11:30Z"))

    decision = decide(ending, MisfireRule(grace=GRACE), at("2026-05-05T10:00Z"), at("2026-05-06T00:00Z"))

    assert [each.scheduled_for for each in decision.due] == [at("2026-05-05T11:00Z")]
    assert decision.due[0].missed == Missed(2, True, at("2026-05-05T10:00Z"), at("2026-05-05T11:00Z"))
    assert decision.next_run_at is None


def test_stored_time_that_no_longer_matches_is_not_run():
    changed = Recurrence(cron="30 * * * *", zone="UTC")

    decision = decide(changed, MisfireRule(grace=GRACE), at("2026-05-05T10:00Z"), at("2026-05-05T10:02Z"))

    assert decision[:3] == ((), None, at("2026-05-05T10:30Z"))


TIMES = st.datetimes(datetime(2026, 3, 20), datetime(2026, 4, 10), timezones=st.just(UTC))
RULES = st.builds(
    MisfireRule,
    policy=st.sampled_from(MisfirePolicy),
    grace=st.timedeltas(timedelta(seconds=1), timedelta(hours=3)),
    count=st.integers(1, 20),
    window=st.timedeltas(timedelta(seconds=1), timedelta(days=5)),
)


@settings(max_examples=100, deadline=None)
@given(
    expression=st.sampled_from(["*/20 * * * *", "0 7 * * *", "30 2 * * *", "0 0 * * mon"]),
    rule=RULES,
    since=TIMES,
    outage=st.timedeltas(timedelta(0), timedelta(days=9)),
)
def test_every_occurrence_is_run_or_reported_exactly_once(expression, rule, since, outage):
    recurrence = Recurrence(cron=expression, zone="Europe/Berlin")
    next_run_at = recurrence.next_after(since)
    now = next_run_at + outage
    expected_times = recurrence.list_between(next_run_at, now + timedelta(microseconds=1))

    accounted: list[datetime] = []
    position = next_run_at
    while position <= now:
        decision = decide(recurrence, rule, position, now)
        for each in decision.due:
            assert each.is_missed is (each.scheduled_for < now - rule.grace)
            summary = each.missed
            if summary is not None:
                span = recurrence.list_between(summary.first, summary.last + timedelta(microseconds=1))
                assert len(span) == summary.count
                accounted += [slot for slot in span if slot != each.scheduled_for]
            accounted.append(each.scheduled_for)
        if decision.dropped is not None:
            span = recurrence.list_between(decision.dropped.first, decision.dropped.last + timedelta(microseconds=1))
            assert len(span) == decision.dropped.count
            assert all(slot < now - rule.grace for slot in span)
            accounted += span
        assert decision.next_run_at > position
        position = decision.next_run_at

    assert sorted(accounted) == expected_times
    assert position == recurrence.next_after(now)


@pytest.mark.parametrize(
    ("missed", "values"),
    [
        (Missed(1, True, at("2026-05-05T10:00Z"), at("2026-05-05T10:00Z")),
         [1, "2026-05-05 10:00:00"]),
        (Missed(3, True, at("2026-05-05T10:00Z"), at("2026-05-05T12:00Z")),
         [3, "2026-05-05 10:00:00", "2026-05-05 12:00:00"]),
        (Missed(1000, False, at("2025-05-05T10:00Z"), at("2026-05-05T12:00Z")),
         [1000, "2025-05-05 10:00:00", "2026-05-05 12:00:00"]),
    ],
)  # fmt: skip
def test_missed_summary_includes_count_and_range(missed, values):
    assert mentions(missed, *values, "UTC")
    exact = Missed(missed.count, True, missed.first, missed.last)
    assert (str(missed) == str(exact)) is missed.is_exact


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({"policy": "twice"}, "misfire"),
        ({"grace": timedelta(0)}, "grace"),
        ({"grace": 60}, "grace"),
        ({"window": timedelta(days=400)}, "window"),
        ({"count": 0}, "count"),
        ({"count": True}, "count"),
        ({"count": 1001}, "count"),
    ],
)
def test_invalid_rule_error_names_the_field(options, field):
    with pytest.raises(InvalidSchedule) as refused:
        MisfireRule(**options)

    assert refused.value.field == field
