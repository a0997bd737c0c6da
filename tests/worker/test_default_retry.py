"""``DEFAULT_RETRY`` is the retry policy of every job that has no other."""

import json
import re
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import call_command

from django_pgbroker import ByError, ConfigurationError, Constant, Exponential, enqueue, preview_delays
from django_pgbroker.checks import check_settings
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.messages import mentioning
from tests.worker.test_failures import retry_delay_of

DOCS = Path(__file__).parents[2] / "docs"
HOUR = Constant(3_600, jitter=0)


def fail():
    raise OSError


@pytest.mark.parametrize(
    ("default", "of_type", "of_job", "seconds"),
    [
        (HOUR, None, None, 3_600),
        (lambda attempt, error: 900 * isinstance(error, OSError), None, None, 900),
        (ByError({OSError: HOUR}), None, None, 3_600),
        (HOUR, Exponential(200, jitter=False), None, 200),
        (HOUR, None, Constant(500, jitter=0), 500),
    ],
)
def test_failed_job(declare, broker_database, settings, *, default, of_type, of_job, seconds):
    name = declare(retry=of_type)(fail).name
    settings.PGBROKER = {"DEFAULT_RETRY": default}
    handle = enqueue(name, {}, retry=of_job)

    run_jobs(raise_errors=False)

    assert seconds - 60 < retry_delay_of(handle) <= seconds


@pytest.mark.parametrize("is_registered", [True, False])
def test_reclaimed_job(declare, gateway, rows, settings, monkeypatch, *, is_registered):
    declared = declare(retry=None)(fail)
    handle = declared.enqueue()
    settings.PGBROKER = {"DEFAULT_RETRY": HOUR}
    if not is_registered:
        monkeypatch.setattr(registry, "find", lambda name: None)
    rows.run(
        "update pgbroker.job set state = 1, attempt = 1, lease_token = 5, leased_at = now(), started_at = now(),"
        " lease_expires_at = now() - interval '1 s', worker_id = 77 where id = %s",
        handle.id,
    )

    Reclaimer().tick(gateway, batch=10)

    assert 3_540 < retry_delay_of(handle) <= 3_600


def test_show_lists_its_delays(declare, broker_database, settings):
    settings.PGBROKER, out = {"DEFAULT_RETRY": HOUR}, StringIO()
    call_command("pgbroker_jobs", "show", str(declare(retry=None)(fail).enqueue().id), "--json", stdout=out)
    assert [each["most_seconds"] for each in json.loads(out.getvalue())["retry"]["waits"]] == [3_600, 3_600]


def test_explicit_exponential_and_built_in_job_types_ignore_it(declare, settings):
    settings.PGBROKER = {"DEFAULT_RETRY": HOUR}
    job_types = [declare(retry=Exponential())(fail), *map(registry.get, INTERNAL_JOB_TYPES)]
    assert {each.retry_policy for each in job_types} == {Exponential()}


@pytest.mark.parametrize("value", [3, None, "shop.backoff", [5, 30], Exponential])
def test_invalid_value(value):
    with pytest.raises(ConfigurationError, match=mentioning("DEFAULT_RETRY")):
        read_settings({"DEFAULT_RETRY": value}, ["default"])


def test_misspelled_exception_is_reported_once(declare, settings):
    declare(retry=None)(fail)
    settings.PGBROKER = {"DEFAULT_RETRY": ByError({"builtins.OSErorr": HOUR})}
    [warning] = check_settings(None)
    assert (warning.id, "DEFAULT_RETRY" in warning.msg) == ("django_pgbroker.W005", True)


def test_recommended_settings_span_about_a_day():
    given = eval(
        re.search(r"^PGBROKER = (.*DEFAULT_RETRY.*)", (DOCS / "write/failures.md").read_text(), re.MULTILINE)[1]
    )
    delays = preview_delays(given["DEFAULT_RETRY"], given["DEFAULT_MAX_ATTEMPTS"] - 1)

    # Each delay is uniformly distributed between its bounds.
    mean = sum(each.min_seconds + each.max_seconds for each in delays) / 2 / 3_600
    deviation = (sum((each.max_seconds - each.min_seconds) ** 2 for each in delays) / 12) ** 0.5 / 3_600
    assert [round(mean + spread * deviation) for spread in (-2, 0, 2)] == [20, 24, 28]
