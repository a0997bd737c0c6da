"""The system checks for django_pgbroker's settings, which don't connect to the database."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.core.management import call_command
from django.core.management.base import SystemCheckError
from pytest_django.fixtures import Settings

from django_pgbroker import ByError, Constant, every, job
from django_pgbroker.checks import check_admin, check_settings
from django_pgbroker.registry import registry
from tests.migrations.conftest import SQLITE, as_alias

pytestmark = pytest.mark.oldest


def test_the_settings_of_the_example_project_pass() -> None:
    assert check_settings(None) == []


def test_invalid_setting_is_an_error_that_names_it(settings: Settings) -> None:
    settings.PGBROKER = {"LEASE_SECOND": 60}

    with pytest.raises(SystemCheckError, match=r"E001.*LEASE_SECOND"):
        call_command("check")


def test_non_postgresql_database_is_an_error(settings: Settings) -> None:
    with as_alias(SQLITE) as alias:
        settings.PGBROKER = {"DATABASE": alias}

        [error] = check_settings(None)

    assert error.id == "django_pgbroker.E002"
    assert alias in error.msg
    assert "sqlite" in error.msg
    assert "INLINE" in error.hint


def test_non_postgresql_listen_database_is_an_error(settings: Settings) -> None:
    with as_alias(SQLITE) as alias:
        settings.PGBROKER = {"LISTEN_DATABASE": alias}

        [error] = check_settings(None)

    assert error.id == "django_pgbroker.E002"
    assert "LISTEN_DATABASE" in error.msg


POOLED = {"ENGINE": "django.db.backends.postgresql", "NAME": "x", "DISABLE_SERVER_SIDE_CURSORS": True}


@pytest.mark.parametrize(
    ("changes", "ids"),
    [
        ({}, []),
        ({"OPTIONS": {"server_side_binding": True, "prepare_threshold": None}}, []),
        ({"OPTIONS": {"options": "-c work_mem=5MB"}}, ["W001"]),
        ({"OPTIONS": {"assume_role": "shop", "prepare_threshold": 0}}, ["W001", "W001"]),
        ({"DISABLE_SERVER_SIDE_CURSORS": False}, ["W002"]),
    ],
)
def test_options_that_are_unsafe_behind_a_pooler_are_warnings(
    changes: dict[str, Any], ids: list[str], settings: Settings
) -> None:
    with as_alias({**POOLED, **changes}) as alias:
        settings.PGBROKER = {"DATABASE": alias}
        assert check_settings(None) == []
        settings.PGBROKER = {"DATABASE": alias, "TRANSACTION_POOLER": True}

        assert [message.id for message in check_settings(None)] == [f"django_pgbroker.{each}" for each in ids]


def test_the_check_connects_to_nothing(settings: Settings) -> None:
    unreachable = {"ENGINE": "django.db.backends.postgresql", "NAME": "x", "HOST": "/nonexistent"}
    with as_alias(unreachable) as alias:
        settings.PGBROKER = {"DATABASE": alias}

        assert check_settings(None) == []


def test_admin_without_admin_extra_buttons_is_an_error(settings: Settings) -> None:
    settings.INSTALLED_APPS = [app for app in settings.INSTALLED_APPS if app != "admin_extra_buttons"]

    [error] = check_admin(None)
    settings.INSTALLED_APPS = [app for app in settings.INSTALLED_APPS if app != "django.contrib.admin"]

    assert error.id == "django_pgbroker.E004"
    assert "INSTALLED_APPS" in str(error.hint)
    assert check_admin(None) == []


HOURLY = {"job": "tests.checks.known", "cron": "0 * * * *", "tz": "UTC"}


@pytest.fixture
def known() -> Iterator[None]:
    """Register a job type with a schedule that is named after it."""
    job("tests.checks.known", schedule=every(3600))(lambda text="": text)
    yield
    registry.forget("tests.checks.known")


def test_valid_schedules_pass(known: None, settings: Settings) -> None:
    settings.PGBROKER = {"SCHEDULES": {"a": HOURLY, "b": {**HOURLY, "arguments": {"text": "x"}}}}

    assert check_settings(None) == []


def test_duplicate_schedule_name_is_an_error_that_names_both_declarations(known: None, settings: Settings) -> None:
    settings.PGBROKER = {"SCHEDULES": {"tests.checks.known": HOURLY}}

    with pytest.raises(SystemCheckError, match=r"E005.*@job\('tests.checks.known'.*SCHEDULES"):
        call_command("check")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"job": "tests.checks.unknown"}, "tests.checks.unknown"),
        ({"arguments": {"colour": "red"}}, "colour"),
        ({"queue": "elsewhere"}, "elsewhere"),
        ({"job": None, "run_group": {"jobs": {"a": {"job": "tests.checks.unknown"}}}}, "tests.checks.unknown"),
        ({"priority": "no level"}, "no level"),
    ],
)
def test_schedule_with_invalid_job_is_a_warning(
    options: dict[str, Any], expected: str, known: None, settings: Settings
) -> None:
    """An error would stop ``migrate``."""
    settings.PGBROKER = {"QUEUES": ["default"], "SCHEDULES": {"good": HOURLY, "odd": {**HOURLY, **options}}}

    [warning] = check_settings(None)

    assert warning.id == "django_pgbroker.W004"
    assert "SCHEDULES']['odd']" in warning.msg
    assert expected in warning.msg


@pytest.mark.parametrize("name", ["smtplib.SMTPExeption", "smtplip.SMTPException", "smtplib.SMTP"])
def test_invalid_exception_name_is_a_warning_in_every_option(name: str, settings: Settings) -> None:
    settings.PGBROKER = {"NO_RETRY_ON": [name, "smtplib.SMTPException", "django_pgbroker.models.Job.DoesNotExist"]}
    policy = ByError({OSError: ByError({name: Constant(1)})})
    job("tests.checks.typo", retry_on=(name, OSError), retry=policy)(lambda: None)
    try:
        messages = check_settings(None)
    finally:
        registry.forget("tests.checks.typo")

    assert [each.msg.split()[0] for each in messages] == ["PGBROKER['NO_RETRY_ON']", "retry_on", "ByError"]
    assert all(each.id == "django_pgbroker.W005" and repr(name) in each.msg for each in messages)
