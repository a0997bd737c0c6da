"""The message that says that an alerted problem has ended."""

import pytest

from tests.alerts.test_conditions import change_breaker
from tests.alerts.test_failing_jobs import settle
from tests.factories import BreakerFactory
from tests.maintenance.test_error_groups import discard
from tests.messages import mentions

pytestmark = pytest.mark.oldest


def list_ends(emails):
    return ["Resolved" in email.subject for email in emails]


def test_an_outage_of_the_workers(site):
    site.configure(exclude=[])
    [alert] = site.check()
    site.add_worker()
    [end] = settle(site)
    assert mentions(end.subject, "Resolved", alert.subject.removeprefix("[Django] "))
    assert settle(site, minutes=120) == []


def test_a_worker_that_stops_again_at_once_ends_nothing(site):
    site.configure(exclude=[])
    site.check()
    for _ in range(5):
        site.add_worker()
        site.stop_workers()
        site.advance(minutes=1)
        assert site.check() == []


def test_a_problem_that_comes_and_goes_sends_few_messages_and_the_last_is_true(site, rows):
    rows.job(rows.queue(), due_in=-600)
    for _ in range(4):
        settle(site)
        site.add_worker()
        settle(site)
        site.stop_workers()
        site.advance(minutes=3)
    assert list_ends(site.sent) == [False, True, False]
    site.add_worker()
    assert list_ends(settle(site, minutes=61)) == [True]


def test_an_unknown_type_does_not_end_when_the_workers_stop(site, rows):
    site.configure(exclude=["no_workers", "unserved_queue"])
    site.add_worker()
    rows.job(rows.queue(), job_type_id=rows.job_type("shop.export"), due_in=-600)
    assert list_ends(settle(site)) == [False]
    site.stop_workers()
    assert settle(site) == []
    site.add_worker(knows=["shop.export"])
    assert list_ends(settle(site)) == [True]


def test_a_breaker_ends_when_it_closes(site, rows):
    breaker = BreakerFactory(name="resource:stripe")
    change_breaker(rows, breaker, 0, 1)
    site.check()
    site.advance(hours=1)
    assert settle(site) == []
    change_breaker(rows, breaker, 2, 0)
    [end] = settle(site)
    assert mentions(end.subject, "Resolved", "resource:stripe")


@pytest.mark.parametrize("fingerprint", [7, None])
def test_dead_letters_end_when_none_is_left(site, gateway, fingerprint):
    ids = site.fail(2, fingerprint)
    site.check()
    site.advance(days=2)
    discard(gateway, ids[:1])
    assert settle(site) == []
    discard(gateway, ids[1:])
    assert list_ends(settle(site)) == [True]


def test_the_messages_can_be_turned_off(site):
    site.configure(exclude=["resolved"])
    site.check()
    site.add_worker()
    assert settle(site) == []


def test_a_problem_that_raised_no_alert_has_no_end(site, rows):
    rows.job(rows.queue())
    site.check()
    site.add_worker()
    assert settle(site) == []
