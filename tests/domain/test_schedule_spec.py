"""Schedule definitions round-trip through JSON, and validation errors name the invalid field."""

import json
import string
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.misfire import MisfirePolicy
from django_pgbroker.domain.schedules.spec import SCHEDULE_OPTIONS, Overlap, read_schedule, read_stored
from django_pgbroker.domain.schedules.targets import MAX_JOBS, GroupTemplate, JobPlan
from django_pgbroker.domain.workflows.completion import at_least, share
from tests.messages import mentioning

BASE = {"job": "shop.report", "cron": "0 7 * * mon-fri", "tz": "Europe/Berlin"}
INSTANT = datetime(2026, 5, 5, 12, tzinfo=UTC)

names = st.text(string.ascii_lowercase, min_size=1, max_size=8)
spans = st.integers(1, 86_400)
MEMBER_OPTIONS = st.sampled_from(["job", "arguments", "depends_on", "on_failure", "timeout"])
# Negative zero doesn't round-trip and is rejected, so avoid generating it.
FLOATS = st.floats(allow_nan=False, allow_infinity=False).map(lambda number: number + 0.0)
values = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**70), 2**70) | FLOATS
    | st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0")),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(names, inner, max_size=3),
    max_leaves=6,
)  # fmt: skip
jobs = st.fixed_dictionaries(
    {"job": names.map("shop.{}".format)},
    optional={
        "arguments": st.dictionaries(names, values, max_size=3), "queue": names,
        "priority": st.integers(-100, 100) | names,
        "max_attempts": st.integers(1, 1000), "timeout": spans, "expires": spans.map(lambda n: n + 86_400),
        "deadline": spans.map(lambda n: timedelta(seconds=n + 86_400)),
    },
)  # fmt: skip
instants = st.datetimes(datetime(2000, 1, 1), datetime(2090, 1, 1), timezones=st.just(UTC))


@st.composite
def groups(draw):
    members = draw(st.dictionaries(names, jobs, min_size=1, max_size=5))
    order = list(members)
    for position, name in enumerate(order):
        if position:
            members[name]["depends_on"] = draw(st.lists(st.sampled_from(order[:position]), max_size=3))
            members[name]["on_failure"] = draw(st.sampled_from(["cancel", "release", "hold"]))
    template = {"jobs": dict(draw(st.permutations(list(members.items()))))}
    template["completion"] = draw(
        st.sampled_from(["all", "any", "all_finished", at_least(3), share(0.5), {"at_least": 2}, {"share": 0.1}])
    )
    for name in ("on_completed", "on_failed", "on_ended"):
        if draw(st.booleans()):
            template[name] = draw(jobs)
    return template


@st.composite
def definitions(draw):
    given = draw(jobs) if draw(st.booleans()) else {"run_group": draw(groups())}
    given |= draw(
        st.sampled_from([
            {"cron": "0 7 * * mon-fri"}, {"cron": "*/5 * * * * *", "has_seconds": True}, {"cron": "@daily"},
            {"every": 90}, {"every": timedelta(hours=6), "anchor": INSTANT},
            {"cron": "0 0 13 * fri", "day_rule": "both"},
        ])
    )  # fmt: skip
    given |= draw(
        st.fixed_dictionaries(
            {"tz": st.sampled_from(["UTC", "Europe/Berlin", "Australia/Lord_Howe"])},
            optional={
                "missing": st.sampled_from(["skip", "next_valid"]),
                "repeated": st.sampled_from(["first", "second", "both"]),
                "start": instants, "jitter": st.integers(0, 86_400), "misfire": st.sampled_from(list(MisfirePolicy)),
                "grace": spans, "catch_up_count": st.integers(1, 1000), "catch_up_window": spans,
                "overlap": st.sampled_from(list(Overlap)),
            },
        )
    )  # fmt: skip
    return given


def as_jsonb_text(written):
    """Serialize with the keys in the order of jsonb: by their length, then by their bytes."""

    def sort(pairs):
        return dict(sorted(pairs, key=lambda pair: (len(pair[0].encode()), pair[0].encode())))

    return json.dumps(json.loads(json.dumps(written), object_pairs_hook=sort))


@given(definitions())
def test_definition_round_trips_through_json(given):
    spec = read_schedule(given)
    written = spec.as_json()
    assert read_schedule(written) == spec
    assert read_stored(json.dumps(written)) == spec
    assert read_stored(as_jsonb_text(written)) == spec
    assert read_schedule(written).as_json() == written
    assert set(written) <= set(SCHEDULE_OPTIONS)


odd = (
    values
    | st.sampled_from([
        float("nan"), float("inf"), 10**400, -1, 0, True, b"bytes", object(), datetime(2026, 1, 1), INSTANT, "x\0y",
        "\udcff", {1: 2}, {"jobs": {}}, {"jobs": {"a": {"job": "x"}}}, {"at_least": 10**400}, {"share": float("nan")},
        timedelta.max, timedelta.min, timedelta(microseconds=1), "9" * 5000, set(), [[[]]], "* * * * *", "UTC",
    ])
)  # fmt: skip
option_names = st.sampled_from(SCHEDULE_OPTIONS) | names | st.integers() | st.none()


@given(st.dictionaries(option_names, odd, max_size=8))
def test_arbitrary_definition_raises_only_invalid_schedule(given):
    assert_rejected_or_storable(given)


@given(st.dictionaries(st.sampled_from(SCHEDULE_OPTIONS), odd, max_size=3))
def test_arbitrary_option_values_are_rejected_or_storable(given):
    assert_rejected_or_storable(BASE | given)


@given(
    st.dictionaries(st.sampled_from(["jobs", "completion", "on_completed", "on_failed", "on_ended", "x"]), odd)
    | st.dictionaries(
        st.just("jobs"),
        st.dictionaries(
            names | st.integers() | st.just("\udcff"),
            odd | st.dictionaries(MEMBER_OPTIONS, odd | names),
        ),
    )
)  # fmt: skip
def test_arbitrary_template_is_rejected_or_storable(template):
    assert_rejected_or_storable({"run_group": template, "cron": "@daily", "tz": "UTC"})


def assert_rejected_or_storable(given):
    try:
        spec = read_schedule(given)
    except InvalidSchedule as error:
        str(error).encode("utf-8", "backslashreplace")
        assert error.field  # noqa: PT017 - rejection is allowed if the error names the field
        return
    stored = json.dumps(spec.as_json(), allow_nan=False)
    stored.encode()
    assert "\\u0000" not in stored
    assert read_stored(stored) == spec


@given(values)
def test_arbitrary_stored_json_raises_invalid_schedule(value):
    try:
        read_stored(json.dumps(value))
    except InvalidSchedule:
        return
    raise AssertionError("no such value is a schedule")


@pytest.mark.parametrize(
    ("changes", "field", "expected"),
    [
        ({"tz": "EST"}, "tz", "America"),
        ({"cron": None}, "cron, every, at", "every"),
        ({"every": 60}, "cron, every, at", "every"),
        ({"crno": "* * * * *"}, "crno", "cron"),
        ({"job": None}, "job", "job type"),
        ({"job": "pgbroker.change_jobs"}, "job", "pgbroker.change_jobs"),
        ({"run_group": {"jobs": {"a": {"job": "x"}}}}, "job", "run_group"),
        ({"arguments": {"a": object()}}, "arguments", "arguments"),
        ({"arguments": [1]}, "job", "list"),
        ({"priority": 101}, "job", "100"),
        ({"priority": "no such\0level"}, "job", "priority"),
        ({"max_attempts": 0}, "job", "max_attempts"),
        ({"timeout": 1.5}, "job", "timeout"),
        ({"overlap": "wait"}, "overlap", "queue_behind"),
        ({"misfire": "ignore"}, "misfire", "run_once"),
        ({"grace": 0}, "grace", "1 second"),
        ({"grace": "1h"}, "grace", "seconds"),
        ({"grace": 1.5}, "grace", "whole"),
        ({"catch_up_count": 0}, "catch_up_count", "1,000"),
        ({"catch_up_window": timedelta(days=400)}, "catch_up_window", "366"),
        ({"start": "2026-05-05T12:00:00"}, "start", "zone"),
        ({"start": "tomorrow"}, "start", "2026-05-05"),
        ({"start": INSTANT, "end": INSTANT}, "end", "start"),
        ({"has_seconds": "yes"}, "has_seconds", "'yes'"),
        ({"jitter": 100, "expires": 100}, "expires", "jitter"),
        ({"jitter": 100, "deadline": 60}, "deadline", "jitter"),
    ],
)
def test_invalid_option_error_names_field_and_gives_hint(changes, field, expected):
    with pytest.raises(InvalidSchedule) as caught:
        read_schedule(BASE | changes)
    assert caught.value.field == field
    assert expected in str(caught.value)


def group(**changes):
    jobs = {"a": {"job": "x"}, "b": {"job": "y", "depends_on": "a"}}
    return {"run_group": {"jobs": jobs, **changes}, "cron": "@daily", "tz": "UTC"}


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ({"jobs": {}}, "jobs"),
        ({"jobs": {"a": {"job": "x", "depends_on": "b"}}}, "'b'"),
        ({"jobs": {"a": {"job": "x", "depends_on": "a"}}}, "circle|circular|cycl"),
        (
            {"jobs": {"a": {"job": "x", "depends_on": "b"}, "b": {"job": "x", "depends_on": ["a"]}}},
            "circle|circular|cycl",
        ),
        ({"jobs": {"a": {"job": "x", "on_failure": "explode"}}}, "on_failure"),
        ({"jobs": {"a": {"job": "x", "cron": "@daily"}}}, "'cron'"),
        ({"jobs": {"a": {}}}, "job type"),
        ({"jobs": {"": {"job": "x"}}}, "''"),
        ({"jobs": {str(n): {"job": "x"} for n in range(MAX_JOBS + 1)}}, "201"),
        ({"completion": {"at_least": -1}}, "at_least"),
        ({"completion": {"at_least": float("inf")}}, "at_least"),
        ({"completion": {"share": 7}}, "share"),
        ({"completion": {"share": 0.5, "at_least": 1}}, "completion"),
        ({"completion": "most"}, "completion"),
        ({"on_ended": {"job": "x", "depends_on": "a"}}, "'depends_on'"),
        ({"on_completed": "x"}, "on_completed"),
    ],
)
def test_invalid_template_error_names_the_problem(template, expected):
    with pytest.raises(InvalidSchedule) as caught:
        read_schedule(group(**template))
    assert caught.value.field == "run_group"
    caught.match(expected)


def test_member_that_could_expire_during_jitter_is_rejected():
    with pytest.raises(InvalidSchedule, match="jitter"):
        read_schedule(group(jobs={"a": {"job": "x", "expires": 60}}) | {"jitter": 60})


def test_template_orders_jobs_after_their_dependencies():
    jobs = {"c": {"job": "x", "depends_on": ["b", "b"]}, "b": {"job": "x", "depends_on": "a"}, "a": {"job": "x"}}
    target = read_schedule(group(jobs=jobs)).target
    assert isinstance(target, GroupTemplate)
    assert [(each.name, each.depends_on) for each in target.jobs] == [("a", ()), ("b", ("a",)), ("c", ("b",))]


def test_defaults_are_written_out_so_that_a_later_release_changes_no_schedule():
    assert read_schedule(BASE).as_json() == {
        "job": "shop.report", "cron": "0 7 * * mon-fri", "tz": "Europe/Berlin", "has_seconds": False,
        "day_rule": "either", "missing": "next_valid", "repeated": "first", "jitter": 0, "misfire": "run_once",
        "grace": 60, "catch_up_count": 10, "overlap": "allow",
    }  # fmt: skip


def test_omitted_option_defers_to_job_type():
    target = read_schedule(BASE).target
    assert isinstance(target, JobPlan)
    assert target.options(tenant="acme").queue is None


@pytest.mark.parametrize(
    "option_names",
    [
        {"arguments": {10**5000: 1}},
        {10**5000: 1},
        {"\udc00": 1},
        {"x" * 5000: 1},
        {"job": None, "run_group": {"jobs": {10**5000: {"job": "a.b"}}}},
        {"job": None, "run_group": {"jobs": {"\udc00": {"job": "a.b"}}}},
        {"job": None, "run_group": {"jobs": {"a": {"job": "a.b", "x" * 5000: 1}}}},
        {"job": None, "run_group": {"jobs": {"a": {"job": "a.b", "depends_on": ["\udc00" * 5000]}}}},
    ],
)
def test_error_for_unprintable_or_huge_key_is_short_and_encodable(option_names):
    with pytest.raises(InvalidSchedule) as refused:
        read_schedule({"job": "a.b", "cron": "0 7 * * *", "tz": "UTC", **option_names})

    str(refused.value).encode()
    assert len(str(refused.value)) < 500


@pytest.mark.parametrize(("zone", "name"), [(ZoneInfo("Asia/Tokyo"), "Asia/Tokyo"), (UTC, "UTC")])
def test_a_zone_may_be_given_as_an_object_and_is_kept_by_its_name(zone, name):
    assert read_schedule({**BASE, "tz": zone}).as_json()["tz"] == name


def test_naive_time_error_suggests_time_with_offset():
    with pytest.raises(InvalidSchedule, match=mentioning("Europe/Berlin", "2026-07-01T18:00:00+02:00")):
        read_schedule({**BASE, "cron": None, "at": "2026-07-01T18:00"})
