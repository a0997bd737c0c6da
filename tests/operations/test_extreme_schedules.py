"""An extreme value in a schedule is refused with one of our errors, by the functions and by the command."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone
from io import StringIO
from itertools import product

import pytest
from django.core.management import CommandError, call_command

from django_pgbroker import PgbrokerError, backfill_schedule, create_schedule, preview_schedule
from django_pgbroker.domain.schedules.spec import SCHEDULE_OPTIONS
from django_pgbroker.models import Schedule
from tests.fixtures.schedules import JOB, NOON

pytestmark = pytest.mark.usefixtures("schedules")

EARLIEST = datetime.min.replace(tzinfo=timezone(timedelta(hours=14)))
LATEST = datetime.max.replace(tzinfo=timezone(timedelta(hours=-12)))
VALUES = (1e308, float("nan"), float("inf"), 10**30, -(10**30), timedelta.max, EARLIEST, LATEST, "\x00")
HOURLY = {"job": JOB, "every": 3600}


def test_no_option_accepts_an_extreme_value():
    for option, value in product(SCHEDULE_OPTIONS, VALUES):
        timing = {"every": None} if option in {"cron", "at"} else {}
        with pytest.raises(PgbrokerError):
            create_schedule("s", HOURLY | timing | {option: value}, actor="ada")


def test_backfill_and_preview_refuse_extreme_times():
    pk = create_schedule("s", HOURLY, actor="ada")
    for value in (*VALUES, datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)):
        for first, last in ((value, NOON), (NOON, value), (value, value)):
            with pytest.raises(PgbrokerError):
                backfill_schedule(pk, first, last, actor="ada")
        with pytest.raises(PgbrokerError):
            preview_schedule(pk, now=value)


def test_the_command_reads_durations_as_the_form_does():
    for text in ("999999999 w", "1e308", "nan", f"{10**30}s", "\x00", "1 day"):
        with suppress(CommandError):
            call_command("pgbroker_schedules", "create", "s", "--job", JOB, "--every", text, stdout=StringIO())
    assert Schedule.objects.get().definition["every"] == 86_400
