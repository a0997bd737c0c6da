"""``Recurrence``: property tests against a reference implementation, intervals, bounds, jitter and previews."""

import re
from datetime import UTC, datetime, timedelta, timezone
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.recurrence import MAX_LISTED, Recurrence
from tests.domain.cron_expressions import expressions, expressions_of_few_times, policies, zones_and_instants
from tests.domain.reference_cron import ReferenceCron
from tests.messages import mentioning

pytestmark = pytest.mark.slow

BOUNDED = settings(max_examples=60, deadline=None)


def at(text: str) -> datetime:
    return datetime.fromisoformat(text)


def recur(expression: str, zone: str, **policies: str) -> Recurrence:
    """Build the recurrence, or discard the Hypothesis example if the expression never matches."""
    try:
        return Recurrence(cron=expression, zone=zone, **policies)
    except InvalidSchedule as error:
        assume("never" not in error.reason)
        raise


@BOUNDED
@given(expression=expressions, place=zones_and_instants(), policies=policies)
def test_next_previous_and_between_match_reference_implementation(expression, place, policies):
    zone, instant = place
    recurrence = recur(expression, zone, **policies)
    reference = ReferenceCron(expression, zone, **policies)
    first, last = instant - timedelta(days=1), instant + timedelta(days=1)
    found = reference.between(first, last)

    listed = recurrence.list_between(first, last)
    assert listed == found[:MAX_LISTED]

    later, earlier = [each for each in found if each > instant], [each for each in found if each < instant]
    if later:
        assert recurrence.next_after(instant) == later[0]
    if earlier:
        assert recurrence.previous_before(instant) == earlier[-1]
    assert recurrence.matches(instant) is (instant in found)


@BOUNDED
@given(expression=expressions_of_few_times, place=zones_and_instants(), policies=policies)
def test_a_year_of_occurrences_matches_reference_in_both_directions(expression, place, policies):
    zone, instant = place
    recurrence = recur(expression, zone, **policies)
    last = instant + timedelta(days=400)
    found = ReferenceCron(expression, zone, **policies).between(instant, last)[:200]

    assert recurrence.list_between(instant, last, limit=200) == found
    if found:
        assert recurrence.list_previous(found[-1] + timedelta(seconds=1), len(found)) == found


@BOUNDED
@given(expression=expressions, place=zones_and_instants(), policies=policies, share=st.floats(0, 1, exclude_max=True))
def test_u1_u2_occurrences_increase_and_do_not_depend_on_start_time(expression, place, policies, share):
    zone, instant = place
    recurrence = recur(expression, zone, **policies)

    ahead = recurrence.list_next(instant, 8)
    for before, after in pairwise([instant, *ahead]):
        assert before < after
        between = min(before + (after - before) * share, after - timedelta(microseconds=1))
        assert recurrence.next_after(between) == after
        if between > before != instant:
            assert recurrence.previous_before(between) == before


@BOUNDED
@given(expression=expressions, place=zones_and_instants(), policies=policies)
def test_u3_each_occurrence_matches_expression_or_ends_a_clock_jump(expression, place, policies):
    zone, instant = place
    recurrence = recur(expression, zone, **policies)
    naive = Recurrence(cron=expression, zone="UTC", day_rule=policies["day_rule"])
    tz = ZoneInfo(zone)

    for each in recurrence.list_next(instant, 8):
        local = each.astimezone(tz)
        if not naive.matches(local.replace(tzinfo=UTC)):
            jump = (each - timedelta(seconds=1)).astimezone(tz)
            assert policies["missing"] == "next_valid"
            assert local.utcoffset() > jump.utcoffset()


MINUTES = st.sampled_from(["*", "0", "59", "30-31"])
SECONDS = st.sampled_from(["*", "*/7", "0", "59", "10-20/3,45", "1/30"])


@settings(max_examples=20, deadline=None)
@given(
    expression=st.builds(
        "{} {} {} * * *".format, SECONDS, st.sampled_from(["*", "0", "59", "30-31"]), st.integers(0, 3)
    ),
    place=zones_and_instants(),
    policies=policies,
)
def test_expressions_with_seconds_match_reference_implementation(expression, place, policies):
    zone, instant = place
    recurrence = Recurrence(cron=expression, zone=zone, has_seconds=True, **policies)
    found = ReferenceCron(expression, zone, has_seconds=True, **policies).between(instant, instant + timedelta(days=2))

    assert recurrence.list_between(instant, instant + timedelta(days=2)) == found[:MAX_LISTED]


@given(
    every=st.timedeltas(timedelta(seconds=1), timedelta(days=3660)),
    anchor=st.datetimes(datetime(1990, 1, 1), datetime(2060, 1, 1), timezones=st.just(UTC)),
    instant=st.datetimes(datetime(1990, 1, 1), datetime(2060, 1, 1), timezones=st.just(UTC)),
)
def test_an_interval_keeps_to_its_anchor_in_both_directions(every, anchor, instant):
    recurrence = Recurrence(every=every, anchor=anchor, zone="UTC")
    after, before = recurrence.next_after(instant), recurrence.previous_before(instant)

    assert before < instant < after
    assert after - before == (2 * every if recurrence.matches(instant) else every)
    assert (after - anchor) % every == timedelta(0)


def test_interval_is_elapsed_time_across_clock_changes():
    recurrence = Recurrence(every=timedelta(hours=6), anchor=at("2026-03-28T12:00Z"), zone="Europe/Berlin")

    assert recurrence.list_next(at("2026-03-28T12:00Z"), 3) == [
        at("2026-03-28T18:00Z"), at("2026-03-29T00:00Z"), at("2026-03-29T06:00Z"),
    ]  # fmt: skip


def test_an_interval_without_an_anchor_counts_from_its_start_or_from_1970():
    daily = timedelta(days=1)

    assert Recurrence(every=daily, zone="UTC").next_after(at("2026-01-01T05:00Z")) == at("2026-01-02T00:00Z")
    started = Recurrence(every=daily, zone="UTC", start=at("2026-01-01T09:30Z"))
    assert started.list_next(at("2020-01-01T00:00Z"), 2) == [at("2026-01-01T09:30Z"), at("2026-01-02T09:30Z")]


def test_one_off_recurrence_has_one_occurrence():
    once = Recurrence(at=at("2026-05-05T12:00+02:00"), zone="Europe/Berlin")

    assert once.list_next(at("2026-01-01T00:00Z"), 5) == [at("2026-05-05T10:00Z")]
    assert once.next_after(at("2026-05-05T10:00Z")) is None
    assert once.previous_before(at("2026-05-05T10:00Z")) is None
    assert once.previous_before(at("2027-05-05T10:00Z")) == at("2026-05-05T10:00Z")


@pytest.mark.parametrize("pattern", [{"cron": "0 * * * *"}, {"every": timedelta(hours=1)}], ids=["cron", "every"])
def test_start_is_inclusive_and_end_is_exclusive(pattern):
    recurrence = Recurrence(zone="UTC", start=at("2026-01-01T10:00Z"), end=at("2026-01-01T13:00Z"), **pattern)
    due = [at("2026-01-01T10:00Z"), at("2026-01-01T11:00Z"), at("2026-01-01T12:00Z")]

    assert recurrence.list_next(at("2020-01-01T00:00Z"), 10) == due
    assert recurrence.list_previous(at("2030-01-01T00:00Z"), 10) == due
    assert recurrence.next_after(at("2026-01-01T12:00Z")) is None
    assert recurrence.previous_before(at("2026-01-01T10:00Z")) is None


def test_lists_are_bounded():
    every_second = Recurrence(every=timedelta(seconds=1), zone="UTC")

    assert len(every_second.list_next(at("2026-01-01T00:00Z"), 10**9)) == MAX_LISTED
    assert len(every_second.list_between(at("2016-01-01T00:00Z"), at("2026-01-01T00:00Z"), 10**9)) == MAX_LISTED


def test_aware_time_in_any_zone_is_accepted_and_naive_time_is_rejected():
    daily = Recurrence(cron="0 7 * * *", zone="Europe/Berlin")
    asked = datetime(2026, 6, 1, 12, tzinfo=timezone(timedelta(hours=9)))

    assert daily.next_after(asked) == daily.next_after(asked.astimezone(UTC)) == at("2026-06-01T05:00Z")
    with pytest.raises(ValueError, match=mentioning("zone")):
        daily.next_after(datetime(2026, 6, 1))


@pytest.mark.parametrize(
    "far", [datetime(1, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC)], ids=["past", "to come"]
)
def test_extreme_datetimes_do_not_raise(far):
    daily = Recurrence(cron="0 7 * * *", zone="Europe/Berlin")

    after, before = daily.next_after(far), daily.previous_before(far)
    assert after is None or after > far
    assert before is None or before < far


def test_jitter_is_deterministic_bounded_and_well_spread():
    spread = Recurrence(cron="0 * * * *", zone="UTC", jitter=timedelta(minutes=5))
    due = spread.list_next(at("2026-01-01T00:00Z"), 50)

    delays = {(key, each): spread.delay_of(each, key) for key in ("a", "b", "c", "d") for each in due}
    assert delays == {(key, each): spread.delay_of(each, key) for key, each in delays}
    assert all(timedelta(0) <= delay <= timedelta(minutes=5) for delay in delays.values())
    assert len(set(delays.values())) > 190
    assert min(delays.values()) < timedelta(seconds=30) < timedelta(minutes=4, seconds=30) < max(delays.values())
    assert Recurrence(cron="0 * * * *", zone="UTC").delay_of(due[0], "a") == timedelta(0)


def test_jitter_is_independent_of_time_zone():
    spread = Recurrence(cron="0 * * * *", zone="UTC", jitter=timedelta(minutes=5))
    instant = at("2026-01-01T00:00Z")

    assert spread.delay_of(instant, "a") == spread.delay_of(instant.astimezone(ZoneInfo("Asia/Tokyo")), "a")


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({}, "cron, every, at"),
        ({"cron": "* * * * *", "every": timedelta(hours=1)}, "cron, every, at"),
        ({"cron": "* * * * *", "zone": "EST"}, "zone"),
        ({"cron": "* * * * *", "missing": "maybe"}, "missing"),
        ({"cron": "* * * * *", "repeated": "never"}, "repeated"),
        ({"cron": "* * * * *", "day_rule": "or"}, "day_rule"),
        ({"cron": "* * * * *", "anchor": at("2026-01-01T00:00Z")}, "anchor"),
        ({"cron": "* * * * *", "start": datetime(2026, 1, 1)}, "start"),
        ({"cron": "* * * * *", "end": "tomorrow"}, "end"),
        ({"cron": "* * * * *", "start": at("2026-01-02T00:00Z"), "end": at("2026-01-02T00:00Z")}, "end"),
        ({"cron": "* * * * *", "jitter": timedelta(days=2)}, "jitter"),
        ({"cron": "* * * * *", "jitter": timedelta(seconds=-1)}, "jitter"),
        ({"every": timedelta(0)}, "every"),
        ({"every": 60}, "every"),
        ({"every": timedelta(days=4000)}, "every"),
        ({"at": datetime(2026, 1, 1)}, "at"),
        ({"at": datetime(9999, 1, 1, tzinfo=UTC)}, "at"),
        ({"at": at("2026-01-01T00:00Z"), "start": at("2025-01-01T00:00Z")}, "at"),
        ({"cron": 5}, "cron"),
        ({"cron": "61 * * * *"}, "minute"),
    ],
)  # fmt: skip
def test_invalid_option_error_names_the_field(options, field):
    with pytest.raises(InvalidSchedule) as refused:
        Recurrence(**{"zone": "UTC", **options})

    assert refused.value.field == field
    assert str(refused.value).startswith(f"{field}: ")


def test_policy_strings_are_converted_to_enums():
    recurrence = Recurrence(cron="0 2 * * *", zone="UTC", missing="skip", repeated="both", day_rule="both")

    assert recurrence == Recurrence(
        cron="0 2 * * *",
        zone="UTC",
        missing=recurrence.missing,
        repeated=recurrence.repeated,
        day_rule=recurrence.day_rule,
    )
    assert (recurrence.missing.value, recurrence.repeated.value, recurrence.day_rule.value) == ("skip", "both", "both")


def notes_of(recurrence: Recurrence, now: str, count: int = 3) -> list[tuple[str, str]]:
    past, to_come = recurrence.preview(at(now), count)
    return [(f"{each.local:%m-%d %H:%M}", each.note) for each in [*past, *to_come]]


def times_in(notes):
    """Reduce each note to the dates and times in it."""
    return [(when, note and set(re.findall(r"\d+[-:][-:\d]*\d", note))) for when, note in notes]


def test_preview_shows_local_times_and_notes_clock_changes():
    moved = Recurrence(cron="30 2 * * *", zone="America/New_York")
    assert times_in(notes_of(moved, "2026-03-08T06:30Z", 2)) == [
        ("03-06 02:30", ""),
        ("03-07 02:30", ""),
        ("03-08 03:00", {"02:30", "2026-03-08", "03:00"}),
        ("03-09 02:30", ""),
    ]
    skipped = Recurrence(cron="30 2 * * *", zone="America/New_York", missing="skip")
    assert times_in(notes_of(skipped, "2026-03-08T06:30Z", 2)[2:]) == [
        ("03-09 02:30", {"02:30", "2026-03-08"}),
        ("03-10 02:30", ""),
    ]
    twice = Recurrence(cron="30 1 * * *", zone="America/New_York", repeated="both")
    notes = notes_of(twice, "2026-10-31T12:00Z", 3)[3:]
    assert notes[0] != notes[1]
    assert times_in(notes) == [
        ("11-01 01:30", {"01:30"}),
        ("11-01 01:30", {"01:30"}),
        ("11-02 01:30", ""),
    ]


def test_preview_notes_a_day_skipped_by_the_time_zone():
    noon = Recurrence(cron="30 0 12 * * *", has_seconds=True, zone="Pacific/Apia")

    assert times_in(notes_of(noon, "2011-12-29T23:00Z", 2)[1:]) == [
        ("12-29 12:00", ""),
        ("12-31 00:00", {"12:00:30", "2011-12-30", "00:00"}),
        ("12-31 12:00", ""),
    ]


def test_time_that_is_not_an_occurrence_has_no_note():
    daily = Recurrence(cron="30 5 * * *", zone="America/New_York")

    assert [each.note for each in daily.describe([at("2026-03-08T07:00Z"), at("2026-03-08T07:30Z")])] == ["", ""]


def test_preview_lists_current_occurrence_as_past():
    daily = Recurrence(cron="0 7 * * *", zone="UTC")

    past, to_come = daily.preview(at("2026-01-05T07:00Z"))

    assert len(past) == len(to_come) == 10
    assert past[-1].instant == at("2026-01-05T07:00Z")
    assert to_come[0].instant == at("2026-01-06T07:00Z")


@pytest.mark.parametrize(
    ("hour", "zone", "day", "gaps"),
    [
        ("*/2", "Europe/Berlin", "2026-03-29", ["3 h"]),
        ("*/2", "Europe/Berlin", "2026-10-25", ["1 h"]),
        ("*/2", "Europe/London", "2026-03-29", ["1 h"]),
        ("*/2", "America/New_York", "2026-11-01", ["3 h"]),
        ("*/2", "Europe/Berlin", "2026-01-01", []),
        ("*", "Europe/Berlin", "2026-03-29", []),
    ],
)
def test_preview_notes_hour_step_made_uneven_by_clock_change(hour, zone, day, gaps):
    _, to_come = Recurrence(cron=f"0 {hour} * * *", zone=zone).preview(at(f"{day}T00:00Z"))

    assert [gap for each in to_come for gap in re.findall(r"\b\d+ h\b", each.note)] == gaps
