"""JSON entered in a command or form is converted to the annotated types, or rejected."""

import json
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from io import StringIO
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

import pytest
from cryptography.fernet import Fernet
from django.core.management import CommandError, call_command

from django_pgbroker import InvalidArguments, create_schedule, run_schedule_now
from django_pgbroker.models import Job, Schedule
from django_pgbroker.testing import assert_enqueued, run_jobs
from tests.admin.pages import list_url
from tests.typed_arguments.values import Line

if TYPE_CHECKING:
    from collections import UserList  # noqa: TC004
    from collections.abc import Sequence  # noqa: TC004

pytestmark = [pytest.mark.oldest, pytest.mark.django_db]


@dataclass
class Created:
    id: int


@dataclass
class Deleted:
    id: int


@pytest.mark.parametrize(
    ("annotation", "given", "expected"),
    [
        (date, "2024-01-31", date(2024, 1, 31)),
        (date | str, "2024-01-31", "2024-01-31"),
        (date | None, None, None),
        (Decimal, "1.50", Decimal("1.50")),
        (Decimal, 19.9, Decimal("19.9")),
        (timedelta, "P1DT2H30M", timedelta(days=1, minutes=150)),
        (timedelta, 1.5, timedelta(seconds=1.5)),
        (list[datetime], ["2024-01-31T08:00Z"], [datetime(2024, 1, 31, 8, tzinfo=UTC)]),
        (list[datetime], ["2024-01-31T08:00"], [datetime(2024, 1, 31, 8, tzinfo=ZoneInfo("Asia/Tokyo"))]),
        (Line | Created, {"price": "2"}, Line(Decimal(2))),
    ],
)
def test_plain_json_is_converted(taking, settings, annotation, given, expected):
    settings.TIME_ZONE = "Asia/Tokyo"

    assert repr(taking(annotation).bind_stored({"value": given})) == repr({"value": expected})


@pytest.mark.parametrize(
    ("annotation", "given"),
    [
        (date, "31/01/2024"),
        (Decimal, "1,50"),
        (Decimal, json.loads("12345678901234567.89")),
        (timedelta, "P1M"),
        (timedelta, "PT"),
        (Line, {"price": "2", "colour": "red"}),
        (Created | Deleted, {"id": 1}),
    ],
)
def test_other_values_are_refused(taking, annotation, given):
    with pytest.raises(InvalidArguments, match="value"):
        taking(annotation).bind_stored({"value": given})


def test_extra_keywords_are_converted(declare):
    def report(**days: date): ...

    assert declare()(report).bind_stored({"first": "2024-01-31"}) == {"first": date(2024, 1, 31)}


def run(*arguments):
    call_command(*map(str, arguments), stdout=StringIO())


def enter(way, job_type, text):
    arguments = f"--arguments={json.dumps({'value': text})}"
    if way == "enqueue":
        run("pgbroker_jobs", way, job_type.name, arguments)
    elif way == "schedule":
        run("pgbroker_schedules", "create", text[:2], "--job", job_type.name, "--every=1h", arguments)
        run_schedule_now(Schedule.objects.get(owner=None).pk, actor="ada")
    else:
        run("pgbroker_jobs", way, job_type.enqueue().id, arguments)


@pytest.mark.parametrize("sensitive", [[], ["value"]])
@pytest.mark.parametrize("way", ["enqueue", "edit", "clone", "schedule"])
def test_each_command_converts_or_refuses(broker_database, taking, settings, way, sensitive):
    settings.PGBROKER = {"ENCRYPTION_KEYS": [Fernet.generate_key().decode()]}
    report = taking(date, sensitive=sensitive)

    with pytest.raises(CommandError, match="value") as raised:
        enter(way, report, "31/01/2024")
    enter(way, report, "2024-01-31")

    assert ("31/01" in str(raised.value)) == (not sensitive)
    assert_enqueued(report, date(2024, 1, 31))


def test_the_schedule_form_refuses_invalid_text(broker_database, taking, admin_client):
    form = {"name": "daily", "job": taking(date).name, "cron": "0 0 * * *", "tz": "UTC", "confirmed": "1"}

    response = admin_client.post(f"{list_url('schedule')}create/", {**form, "argument.value": "31/01/2024"})

    assert "argument.value" in response.context["form"].errors


def test_a_stored_schedule_with_invalid_text_still_runs(broker_database, taking):
    report = taking(date)
    number = create_schedule("daily", {"job": report.name, "every": 60}, actor="ada")
    stored = Schedule.objects.get(pk=number).definition | {"arguments": {"value": "yesterday"}}
    Schedule.objects.filter(pk=number).update(definition=stored)

    run_schedule_now(number, actor="ada")

    assert Job.objects.get().payload.arguments == {"value": "yesterday"}


def with_strings(lines: "Sequence[Line]", more: "UserList[Created] | None"):
    return [lines, more]


@pytest.mark.parametrize("is_deferred", [False, True])
def test_a_class_is_found_inside_a_name_that_only_type_checkers_import(broker_database, declare, is_deferred):
    handler = with_strings
    if is_deferred:
        if sys.version_info < (3, 14):
            pytest.skip("Annotations are evaluated lazily from Python 3.14.")

        def handler(lines: Sequence[Line], more: UserList[Created] | None):
            return [lines, more]

    handle = declare()(handler).enqueue([Line(Decimal(1))], [Created(1)])
    run_jobs()

    assert handle.result() == [[Line(Decimal(1))], [Created(1)]]
