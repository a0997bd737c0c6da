"""A task without a time limit is reported when it has run for an hour."""

import pytest

from django_pgbroker.conf import MAX_TIMEOUT_SECONDS
from django_pgbroker.maintenance.stalls import StallMonitor
from django_pgbroker.operations.problems.descriptions import ProblemKind
from django_pgbroker.operations.queries.status import read_status
from tests.messages import mentions
from tests.store.jobs import JobRows


@pytest.fixture
def start_job(site, rows, gateway):
    def start_job(timeout_seconds):
        job_rows = JobRows(rows)
        job_id = job_rows.job()
        site.add_worker()
        job_rows.claim(gateway, 1)
        rows.run("update pgbroker.job set timeout_seconds = %s, lease_expires_at = 'infinity'", timeout_seconds)
        return job_id

    return start_job


def listed_ids():
    return [each.sentence.pk for each in read_status("default").problems if each.kind is ProblemKind.LONG_TASK]


def test_it_is_listed_and_raises_one_alert_and_one_log_record(site, gateway, start_job):
    job_id, monitor = start_job(MAX_TIMEOUT_SECONDS), StallMonitor()
    site.advance(minutes=59)
    assert (site.check(), listed_ids(), monitor.tick(gateway, 10).reports) == ([], [], ())

    site.advance(minutes=2)
    [email] = site.check()
    assert mentions(email.body, "shop.send_receipt", f"pgbroker_jobs show {job_id}")
    assert listed_ids() == [job_id]
    [log] = monitor.tick(gateway, 10).reports
    log()

    site.advance(hours=2)
    assert (site.check(), monitor.tick(gateway, 10).reports) == ([], ())


@pytest.mark.parametrize("seconds", [7_200, MAX_TIMEOUT_SECONDS])
def test_a_job_with_a_timeout_is_not_reported(site, declare, start_job, seconds):
    declare("shop.send_receipt", timeout=seconds)(lambda: None)
    start_job(seconds)
    site.advance(minutes=61)
    assert (site.check(), listed_ids()) == ([], [])
