"""Test alerting from logs: a dead letter sends one email to ADMINS."""

import logging
import logging.config

import django
import pytest
from django.core import mail

from django_pgbroker import Cancel, Discard, Snooze
from django_pgbroker.models import ArchivedJob
from tests.messages import mentions

pytestmark = pytest.mark.slow

MAIL = """
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {
        "console": {"class": "logging.StreamHandler"},
        "mail": {"class": "django.utils.log.AdminEmailHandler", "level": "ERROR"},
    },
    "loggers": {"django_pgbroker": {"handlers": ["console", "mail"], "level": "INFO"}},
}
"""


@pytest.fixture
def admin_mail(settings):
    """Attach Django's email handler to the logger."""
    # Django 5.2 expects (name, address) pairs. Later versions expect addresses.
    settings.ADMINS = [("Ops", "ops@example.com")] if django.VERSION < (6,) else ["ops@example.com"]
    scope = {}
    exec(MAIL, scope)
    configuration = scope["LOGGING"]
    logger = logging.getLogger("django_pgbroker")
    before = logger.level
    added = configuration["loggers"]["django_pgbroker"]
    handlers = [
        logging.config.DictConfigurator(configuration).configure_handler(configuration["handlers"][name])
        for name in added["handlers"]
    ]
    logger.setLevel(added["level"])
    for handler in handlers:
        logger.addHandler(handler)
    yield
    logger.setLevel(before)
    for handler in handlers:
        logger.removeHandler(handler)


@pytest.mark.filterwarnings("ignore:.*default mailer")  # configuring a mailer is up to the project
def test_admins_get_one_email_per_dead_letter_and_none_for_retries(declare, run_until_empty, admin_mail):
    runs = []

    @declare(max_attempts=3)
    def charge():
        raise ValueError("no money")

    @declare(no_retry_on=KeyError)
    def look():
        raise KeyError("no account")

    @declare()
    def give_up():
        raise Discard("closed")

    @declare()
    def decide(how: str):
        runs.append(how)
        if how == "cancel":
            raise Cancel("not wanted")
        if runs.count(how) == 1:
            raise Snooze(1)

    handles = [each.enqueue() for each in (charge, look, give_up)]
    decide.enqueue("cancel")
    decide.enqueue("snooze")
    run_until_empty()

    assert len(mail.outbox) == 3
    bodies = {handle.id: [each.body for each in mail.outbox if f"job={handle.id} " in each.body] for handle in handles}
    [charged], [looked], [closed] = bodies.values()
    assert "no money" in charged
    assert ArchivedJob.objects.get(pk=handles[0].id).reason in charged
    assert mentions(looked, "KeyError", "no_retry_on")
    assert "closed" in closed
    assert "Traceback (most recent call last)" in closed
    assert {tuple(each.to) for each in mail.outbox} == {("ops@example.com",)}
