"""Hypothesis strategies for the whole cron syntax, time zones, and times near clock changes."""

from datetime import UTC, datetime, timedelta
from typing import Any

from hypothesis import strategies as st

from django_pgbroker.domain.schedules.wall_time import list_changes

ZONES = (
    "America/New_York", "Europe/London", "Europe/Dublin", "Australia/Lord_Howe", "Antarctica/Troll",
    "America/Sao_Paulo", "Pacific/Apia", "Africa/Casablanca", "Africa/Cairo", "America/Santiago", "Asia/Beirut",
    "Asia/Kathmandu", "Atlantic/Azores", "America/Nuuk", "Asia/Tehran", "Asia/Gaza", "America/Caracas", "UTC",
)  # fmt: skip
DAY_NAMES = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
MONTH_NAMES = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")


def spans(lowest: int, highest: int) -> st.SearchStrategy[str]:
    """A number, a range, or either with a step."""

    @st.composite
    def span(draw: Any) -> str:
        first = draw(st.integers(lowest, highest))
        last = draw(st.integers(first, highest))
        step = draw(st.integers(1, max(last - first, 1)))
        forms = [str(first)]
        if first < last:
            forms += [f"{first}-{last}", f"{first}-{last}/{step}"]
        if highest - first >= step:
            forms.append(f"{first}/{step}")
        return draw(st.sampled_from(forms))

    return span()


def lists(*items: st.SearchStrategy[str], max_items: int = 3) -> st.SearchStrategy[str]:
    return st.lists(st.one_of(*items), min_size=1, max_size=max_items).map(",".join)


steps_of_all = st.sampled_from(["*/2", "*/5", "*/7", "*/11"])
minutes = st.one_of(lists(spans(0, 59)), st.just("*"), steps_of_all, st.sampled_from(["0", "30", "0,30"]))
hours = st.one_of(
    lists(spans(0, 23)),
    lists(spans(0, 4)),
    st.just("*"),
    st.sampled_from(["*/2", "*/3", "*/12", "0-23", "0-23/2", "*/6,1"]),
)
days = st.one_of(
    lists(spans(1, 31), spans(1, 28).filter(str.isdigit).map("{}W".format), st.just("L")),
    st.sampled_from(["*", "*", "*", "?", "L", "*/2", "31W", "1W", "29,30,31"]),
)
months = st.one_of(
    st.just("*"), st.just("*"), lists(spans(1, 12)), lists(st.sampled_from(MONTH_NAMES), st.just("mar-oct/2"))
)
nth_weekdays = st.builds("{}#{}".format, st.sampled_from([*DAY_NAMES, "0", "5", "7"]), st.integers(1, 5))
last_weekdays = st.sampled_from([*DAY_NAMES, "0", "3", "7"]).map("L{}".format)
weekdays = st.one_of(
    st.sampled_from(["*", "*", "*", "?", "*/2"]),
    lists(
        spans(0, 6), nth_weekdays, last_weekdays, st.sampled_from([*DAY_NAMES, "mon-fri", "sat-sun", "5-7", "MON-SUN"])
    ),
)

expressions = st.builds("{} {} {} {} {}".format, minutes, hours, days, months, weekdays)
expressions_of_few_times = st.builds(
    "{} {} {} {} {}".format, st.integers(0, 59), lists(spans(0, 23).filter(str.isdigit)), days, months, weekdays
)
policies = st.fixed_dictionaries(
    {
        "missing": st.sampled_from(["skip", "next_valid"]),
        "repeated": st.sampled_from(["first", "second", "both"]),
        "day_rule": st.sampled_from(["either", "both"]),
    }
)


@st.composite
def zones_and_instants(draw: Any) -> tuple[str, datetime]:
    """Generate a time zone and a time within three days of one of its clock changes, if it has any."""
    zone = draw(st.sampled_from(ZONES))
    change = draw(st.sampled_from(list_changes(zone, draw(st.integers(1975, 2060)))))
    away = draw(st.one_of(st.integers(-9000, 9000), st.integers(-200_000, 200_000)))
    micros = draw(st.sampled_from([0, 0, 1, 500_000, 999_999]))
    return zone, change.at.astimezone(UTC) + timedelta(seconds=away, microseconds=micros)
