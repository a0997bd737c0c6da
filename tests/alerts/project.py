"""A project with failing jobs, and an email backend that tests control."""

import json
from datetime import timedelta
from io import StringIO

from django.core import mail
from django.core.mail.backends.locmem import EmailBackend
from django.core.management import call_command

from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.acknowledge import acknowledge_jobs
from tests.store.jobs import JobRows, result
from tests.worker.workers import QUICK

FAULT = 0x5EED


class Backend(EmailBackend):
    """Calls ``before_send`` with itself, so that a test can make it fail, block or enqueue a job."""

    timeout = None
    before_send = None

    def send_messages(self, messages):
        if Backend.before_send:
            Backend.before_send(self)
        return super().send_messages(messages)


class Site:
    """A project with ``ADMINS``. Its database clock can be moved forward."""

    def __init__(self, settings, rows, gateway):
        self._settings, self.rows, self.gateway = settings, rows, gateway
        self._job_rows = JobRows(rows)
        self._seconds = 0.0

    @property
    def sent(self):
        return mail.outbox

    def configure(self, more=None, **options):
        alerts = {"enabled": True, "site_url": "https://shop.example", "exclude": ["no_workers"], **options}
        self._settings.PGBROKER = {**QUICK, "ALERTS": alerts, **(more or {})}

    def advance(self, **duration):
        self._seconds += timedelta(**duration).total_seconds()
        self.rows.run(
            "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe"
            f" as $$ select statement_timestamp() + interval '{self._seconds} seconds' $$"
        )

    def fail(self, count=1, fingerprint=FAULT, next_state=JobState.DEAD, **fields):
        """Create jobs and fail them. ``fingerprint=None`` stands for a dead letter without an error."""
        for _ in range(count):
            self._job_rows.job()
        return self.fail_pending(count, [fingerprint] * count, next_state, **fields)

    def fail_pending(self, count, fingerprints, next_state=JobState.DEAD, **fields):
        claims = self._job_rows.claim(self.gateway, count)
        given = {"error_class": "shop.Refused", "message": "the bank refused", "traceback": "Traceback 1", **fields}
        results = [
            result(
                claim, Outcome.FAILED, next_state, error=fingerprint and ErrorRecord(fingerprint=fingerprint, **given)
            )
            for claim, fingerprint in zip(claims, fingerprints, strict=True)
        ]
        assert not any(acknowledge_jobs(self.gateway, results))
        # Keep a retry from being claimed by the next call.
        self.rows.run("delete from pgbroker.job where id = any (%s)", [claim.id for claim in claims])
        return [claim.id for claim in claims]

    def add_worker(self, queue="default", knows=("shop.send_receipt",)):
        """Add a worker that stays live when the clock is moved."""
        worker_id = self.rows.worker(knows=[self.rows.job_type(name) for name in knows], heartbeat=100_000)
        self.rows.run("update pgbroker.worker set queues = %s::jsonb where id = %s", json.dumps({queue: 1}), worker_id)
        return worker_id

    def stop_workers(self):
        self.rows.run("update pgbroker.worker set stopped_at = pgbroker.clock() where stopped_at is null")

    def check(self):
        """Run ``pgbroker_alerts check``, and return the new emails."""
        before = len(mail.outbox)
        self.command("pgbroker_alerts", "check")
        return mail.outbox[before:]

    def command(self, *arguments):
        output = StringIO()
        call_command(*arguments, stdout=output, stderr=output)
        return output.getvalue()
