"""Error mail that is sent by a failing job doesn't cause more error mail forever."""

import logging

import pytest

from django_pgbroker import job, outbox
from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import PACKAGE, task
from tests.outbox.endpoint import serve

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


@pytest.fixture
def mail_errors():
    """Like AdminEmailHandler, with an email backend that calls the given function."""
    handler, loggers = (
        logging.Handler(logging.ERROR),
        [logging.getLogger(each) for each in ("django_pgbroker", PACKAGE)],
    )

    def mail_errors(send):
        handler.emit = lambda record: send(record.getMessage())
        for logger in loggers:
            logger.addHandler(handler)

    yield mail_errors
    for logger in loggers:
        logger.removeHandler(handler)


def count_dead_letters():
    return len([run for run in run_jobs(raise_errors=False, max_jobs=40) if run.error])


def test_mail_loop_through_job_is_bounded(mail_errors, caplog):
    send = job("t.mail", max_attempts=1)(functions.send_email).enqueue
    mail_errors(send)
    for _ in range(2):
        send("Welcome")
        assert count_dead_letters() == 3
    levels = [record.levelname for record in caplog.records if getattr(record, "event", None) == "job.dead"]
    assert levels == ["ERROR", "ERROR", "WARNING"] * 2


def test_mail_loop_through_two_jobs_is_bounded(mail_errors):
    send = job("t.mail", max_attempts=1)(functions.send_email).enqueue
    mail_errors(job("t.render")(lambda subject: send(subject).id).enqueue)
    send("Welcome")
    assert count_dead_letters() == 3


def test_mail_loop_through_task_is_bounded(configure, mail_errors):
    configure(max_attempts=1)
    send = task(functions.send_email).enqueue
    mail_errors(send)
    send("Welcome")
    assert 3 <= count_dead_letters() <= 7  # Django 6 logs each failure too.


def test_mail_loop_through_outbox_is_bounded(settings, mail_errors):
    with serve() as endpoint:
        endpoint.respond = lambda request: request.reply(422)
        settings.PGBROKER = {**settings.PGBROKER, "OUTBOX": {"mail": endpoint.options}}
        mail_errors(lambda subject: outbox.publish("mail", subject))
        outbox.publish("mail", "Welcome")
        assert count_dead_letters() == 3


@pytest.mark.parametrize(
    ("alerts", "errors"),
    [({"enabled": True}, 0), ({"enabled": False}, 3), ({"enabled": True, "exclude": ["dead_letters"]}, 3)],
)
def test_failed_tasks_send_no_email_each_if_alerts_report_them(settings, configure, caplog, alerts, errors):
    settings.PGBROKER = {**settings.PGBROKER, "ALERTS": {"recipients": ["ops@example.com"], **alerts}}
    configure(max_attempts=1)
    for _ in range(3):
        task(functions.send_email).enqueue("text")
    assert count_dead_letters() == 3
    levels = [each.levelno for each in caplog.records if each.name == PACKAGE and each.exc_info]
    assert (len(levels), levels.count(logging.ERROR)) == (3, errors)
