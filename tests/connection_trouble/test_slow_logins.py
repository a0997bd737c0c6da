"""A job waits for a slow test of a database only if that database isn't known to refuse jobs."""

import threading

import pytest

from django_pgbroker.domain.refusals import DatabaseRefusal, Refused
from django_pgbroker.worker.handlers import outages
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.handlers.postponing import ConnectionWaits


@pytest.fixture
def may_log_in():
    event = threading.Event()
    yield event
    event.set()


@pytest.fixture
def waits(monkeypatch, may_log_in):
    def log_in(refusal):
        may_log_in.wait(60)

    monkeypatch.setattr(outages, "_WAIT_SECONDS", 0.0)
    monkeypatch.setattr(outages, "_SUSPICION_WAIT_SECONDS", 60.0)
    return ConnectionWaits(Directory({}, {}), test=log_in)


def test_a_slow_login_does_not_confirm_a_suspicion(waits, may_log_in):
    waits.suspect_own_database()
    (outage,) = waits.outages.list_current()
    threading.Timer(0.2, may_log_in.set).start()
    assert outage.test()


def test_a_slow_login_does_not_keep_a_slot_in_a_known_outage(waits):
    waits.outages.add(DatabaseRefusal("default", Refused.LOGIN, "Refused.").including((0, 1)))
    waits.suspect_own_database()
    (outage,) = waits.outages.list_current()
    assert not outage.test()
