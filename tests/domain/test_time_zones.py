"""Time zones of schedules: places of the IANA database, and nothing that only looks like one."""

from zoneinfo import available_timezones

import pytest

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.time_zones import find_zone, list_zones


@pytest.mark.parametrize("name", ["UTC", "Europe/Berlin", "America/Argentina/Buenos_Aires", "Africa/Johannesburg"])
def test_a_place_and_utc_are_zones(name):
    assert find_zone(name).key == name


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("EST", "write a place"),
        ("EST5EDT", "write a place"),
        ("CET", "write a place"),
        ("Etc/GMT+5", "write a place"),
        ("+02:00", "write a place"),
        ("UTC+2", "write a place"),
        ("Etc/UTC", "write 'UTC'"),
        ("GMT", "write 'UTC'"),
        ("utc", "write 'UTC'"),
        ("Europe/Berln", "did you mean 'Europe/Berlin'"),
        ("europe/berlin", "did you mean 'Europe/Berlin'"),
        ("America/New York", "did you mean 'America/New_York'"),
        ("Berlin", "did you mean 'Europe/Berlin'"),
        ("Mars/Olympus_Mons", "no time zone of the IANA database"),
        ("", "no time zone of the IANA database"),
        ("../etc/passwd", "no time zone of the IANA database"),
        ("posixrules", "no time zone of the IANA database"),
        (None, "no text"),
        (60, "no text"),
    ],
)
def test_everything_else_is_refused_with_what_to_write(name, hint):
    with pytest.raises(InvalidSchedule) as refused:
        find_zone(name)

    assert refused.value.field == "zone"
    assert hint in refused.value.reason


def test_all_places_of_this_machine_are_zones_and_no_offset_is():
    assert len(list_zones()) > 400
    assert list_zones() <= available_timezones()
    assert not [name for name in list_zones() if name.startswith("Etc/") or "GMT" in name]
    assert all(find_zone(name).key == name for name in sorted(list_zones())[::25])
