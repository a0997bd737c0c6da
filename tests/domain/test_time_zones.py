"""Schedules accept UTC and IANA location names as time zones, but not offsets or abbreviations."""

from zoneinfo import available_timezones

import pytest

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.time_zones import find_zone, list_zones
from tests.messages import mentions


@pytest.mark.parametrize("name", ["UTC", "Europe/Berlin", "America/Argentina/Buenos_Aires", "Africa/Johannesburg"])
def test_iana_location_and_utc_are_accepted(name):
    assert find_zone(name).key == name


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        ("EST", "'America/New_York'"),
        ("EST5EDT", "'America/New_York'"),
        ("CET", "'America/New_York'"),
        ("Etc/GMT+5", "'America/New_York'"),
        ("+02:00", "'America/New_York'"),
        ("UTC+2", "'America/New_York'"),
        ("Etc/UTC", "'UTC'"),
        ("GMT", "'UTC'"),
        ("utc", "'UTC'"),
        ("Europe/Berln", "'Europe/Berlin'"),
        ("europe/berlin", "'Europe/Berlin'"),
        ("America/New York", "'America/New_York'"),
        ("Berlin", "'Europe/Berlin'"),
        ("Mars/Olympus_Mons", "IANA"),
        ("", "IANA"),
        ("../etc/passwd", "IANA"),
        ("posixrules", "IANA"),
        (None, "'Europe/Berlin'"),
        (60, "'Europe/Berlin'"),
    ],
)
def test_other_names_are_rejected_with_a_hint(name, hint):
    with pytest.raises(InvalidSchedule) as refused:
        find_zone(name)

    assert refused.value.field == "zone"
    assert mentions(refused.value.reason, repr(name), hint)
    assert ("IANA" in refused.value.reason) is (hint == "IANA"), "the general advice is the last resort"


def test_zone_list_has_installed_locations_and_no_offsets():
    assert len(list_zones()) > 400
    assert list_zones() <= available_timezones()
    assert not [name for name in list_zones() if name.startswith("Etc/") or "GMT" in name]
    assert all(find_zone(name).key == name for name in sorted(list_zones())[::25])
