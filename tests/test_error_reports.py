"""Django's error emails and debug page don't show the secrets in our settings."""

import traceback
from types import MappingProxyType

import pytest
from django.views.debug import ExceptionReporter

from django_pgbroker import ConfigurationError
from django_pgbroker.conf import get_settings

# Not literals, because a report quotes the source code.
SECRET = "HUNTER2".lower()
SETTINGS = {
    "OUTBOX": {"orders": {"url": f"amqp://user:{SECRET}@broker.invalid", "queue": "orders"}},
    "SCHEDULES": {"charge": {"job": "shop.charge", "cron": "0 0 * * *", "arguments": {"card": SECRET}}},
    "ENCRYPTION_KEYS": [SECRET.ljust(43, "A") + "="],
    "METRICS_TOKEN": SECRET,
}


def report(error):
    reporter = ExceptionReporter(None, type(error), error, error.__traceback__, is_email=True)
    return reporter.get_traceback_text() + reporter.get_traceback_html() + "".join(traceback.format_exception(error))


def fail(local_variable):
    raise ValueError


@pytest.mark.parametrize("mapping", [dict, MappingProxyType])
def test_settings_and_local_variables(settings, mapping):
    settings.PGBROKER = mapping(SETTINGS)
    with pytest.raises(ValueError) as raised:  # noqa: PT011
        fail(get_settings())
    assert SECRET not in report(raised.value)


@pytest.mark.parametrize("mistake", [{"METRICS_TOKEN": SECRET.encode()}, {"LEASE_SECONDS": 0}])
def test_invalid_settings(settings, mistake):
    settings.PGBROKER = SETTINGS | mistake
    del mistake
    with pytest.raises(ConfigurationError) as raised:
        get_settings()
    assert SECRET not in report(raised.value)
