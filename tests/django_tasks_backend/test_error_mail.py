"""Error mail that is sent by a failing job doesn't cause more error mail forever."""

import logging
from logging.handlers import QueueHandler, QueueListener
from queue import Queue

import django
import pytest
from django.utils.log import AdminEmailHandler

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
    ("alerts", "emails"),
    [
        ({}, 0),
        ({"enabled": False}, 3),
        ({"exclude": ["dead_letters"]}, 3),
        ({"recipients": [], "webhooks": ["https://chat.example.com/hook"]}, 3),
    ],
)
@pytest.mark.parametrize("is_queued", [False, True])
def test_a_failed_task_is_an_error_but_is_not_mailed_twice(
    settings, configure, monkeypatch, mailoutbox, *, alerts, emails, is_queued
):
    settings.PGBROKER = {**settings.PGBROKER, "ALERTS": {"recipients": ["ops@example.com"], "enabled": True, **alerts}}
    settings.ADMINS = ["ops@example.com"] if django.VERSION >= (6, 0) else [("Ops", "ops@example.com")]
    configure(max_attempts=1)
    posted = []

    class ChatHandler(AdminEmailHandler):
        def emit(self, record):
            posted.append(record.levelno)

    handlers, queued = [AdminEmailHandler(), ChatHandler()], QueueHandler(Queue())
    queued.listener = QueueListener(queued.queue, *handlers)
    for each in (*handlers, queued):
        each.setLevel(logging.ERROR)
    monkeypatch.setattr(logging.getLogger(PACKAGE), "handlers", [queued] if is_queued else handlers)
    monkeypatch.setattr(logging.getLogger(PACKAGE), "propagate", False)
    for _ in range(3):
        task(functions.send_email).enqueue("text")

    assert count_dead_letters() == 3
    queued.listener.start()
    queued.listener.stop()
    assert (posted, len(mailoutbox)) == ([logging.ERROR] * 3, emails)


def test_an_agent_that_patches_logging_sees_a_task_succeed(configure, monkeypatch, caplog):
    configure()
    seen = []
    caplog.set_level(logging.INFO, PACKAGE)
    monkeypatch.setattr(logging.getLogger(PACKAGE), "propagate", False)
    monkeypatch.setattr(logging.Logger, "callHandlers", lambda _logger, record: seen.append(record.name))

    task(functions.add).enqueue(1, 2)
    run_jobs()

    assert seen.count(PACKAGE) == 2
