"""What a recorder stores, also when its buffer is full or the database fails."""

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import timedelta
from threading import Barrier
from uuid import uuid4

import psycopg
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.recording import buffer
from django_pgbroker.contrib.celery.recording import writer as writing
from django_pgbroker.contrib.celery.recording.outcomes import Record
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.metrics.exporter import Exporter
from django_pgbroker.models import ArchivedJob, DeadLetter, Execution, Job
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.recorded_tasks import record_batch
from tests.celery_recording.totals import totals
from tests.maintenance.connections import gateway, rows
from tests.metrics.scraping import scrape

__all__ = ["gateway", "rows"]

SUCCESS = Record("fast", "shop.echo", Outcome.COMPLETED, JobState.COMPLETED, 3.0, 0.25)


def kept(body="[[], {}, {}]", **headers):
    headers = {"task": "shop.echo", "id": str(uuid4()), **headers}
    return SUCCESS._replace(message=TaskMessage("fast", body, "application/json", "utf-8", headers, {}))


def failure(**options):
    return kept(**options)._replace(outcome=Outcome.FAILED, state=JobState.DEAD, error=record_error(OSError("down")))


def test_a_failure_is_a_dead_letter_with_its_attempt_tenant_and_times(recorder, writer):
    recorder.add(failure(retries=2, pgbroker_tenant="acme"))
    writer.write()

    job, execution = DeadLetter.objects.get(), Execution.objects.get()
    assert (job.queue.name, job.job_type.name, job.tenant.name, job.attempt) == ("fast", "shop.echo", "acme", 3)
    assert (execution.error_message, execution.run_microseconds) == ("down", 250_000)
    assert execution.leased_at - job.available_at == timedelta(seconds=3)
    assert not Job.objects.exists()


def test_the_writes_do_not_grow_with_the_successes(recorder, writer, monkeypatch, rows):
    sent, send = [], Gateway.send
    monkeypatch.setattr(Gateway, "send", lambda *args: sent.append(args[1]) or send(*args))

    def count_statements(successes):
        sent.clear()
        for _ in range(successes):
            recorder.add(SUCCESS)
        writer.write()
        return len(sent)

    assert count_statements(10_000) == count_statements(1) > count_statements(0) == 0
    assert rows.one("select count(*) = count(distinct minute) from pgbroker.stat_minute")
    assert not ArchivedJob.objects.exists()


def test_the_metrics_have_the_counts_the_durations_and_the_dropped_rows(recorder, writer, monkeypatch):
    monkeypatch.setattr(buffer, "MAX_ROWS", 4)
    for record in [SUCCESS._replace(run_seconds=9.0), *[kept()] * 3, *[failure()] * 4]:
        recorder.add(record)
    writer.write()

    with closing(Exporter("default")) as exporter:
        metric = scrape(exporter)
    assert Counter(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED: 2, JobState.DEAD: 2}
    assert metric("records_dropped_total", queue="fast") == 3
    assert metric("attempts_total", outcome="completed") == metric("attempts_total", outcome="failed") == 4
    assert (metric("wait_duration_seconds_sum"), metric("handler_duration_seconds_sum")) == (24, 10.75)
    assert metric("handler_duration_seconds_bucket", le="1.024") == 7


def test_large_messages_fill_the_buffer_too(recorder, writer, monkeypatch):
    monkeypatch.setattr(buffer, "MAX_CHARACTERS", 25_000)
    for _ in range(2):
        for _ in range(3):
            recorder.add(failure(body="x" * 10_000))
        writer.write()

    assert (DeadLetter.objects.count(), totals()["dropped"]) == (4, 2)


@pytest.mark.parametrize(
    "invalid",
    [
        failure(body="\0"),
        failure(retries="many"),
        failure(pgbroker_tenant=["x"]),
        failure()._replace(error=failure().error._replace(message="Only the server refuses this: \0")),
    ],
)
def test_a_row_that_cannot_be_stored_is_counted_and_spares_the_others(recorder, writer, invalid):
    for record in (failure(), SUCCESS, invalid, failure()):
        recorder.add(record)
    writer.write()

    assert DeadLetter.objects.count() == 2
    assert totals() == {"completed": 1, "failed": 3, "dead": 3, "dropped": 1}


def test_a_retry_that_races_with_its_lost_connection_stores_the_batch_once(recorder, writer):
    recorder.add(failure())
    writer.write()
    recorder.add(failure())
    recorder.add(SUCCESS)
    batch, key, barrier = writer.buffer.take(), uuid4(), Barrier(3)

    def store(gateway):
        with closing(gateway.connection):
            barrier.wait(60)
            record_batch(gateway, batch, key, None)

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(store, [open_gateway("default", "test") for _ in range(3)]))

    assert totals() == {"completed": 1, "failed": 2, "dead": 2}


@settings(max_examples=15, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(st.sampled_from(["success", "kept", "failure", "write", "outage", "lost commit"]), min_size=10))
def test_every_outcome_is_counted_once_whatever_fails(recorder, writer, monkeypatch, steps):
    monkeypatch.setattr(buffer, "MAX_ROWS", 3)
    monkeypatch.setattr(buffer, "BATCH_ROWS", 2)
    before, rows_before = totals(), ArchivedJob.objects.count()

    def store(*args):
        if step != "outage":
            record_batch(*args)
        if step != "write":
            raise psycopg.OperationalError

    monkeypatch.setattr(writing, "record_batch", store)
    for step in [*steps, "write", "write", "write"]:
        with suppress(psycopg.OperationalError):
            record = {"success": SUCCESS, "kept": kept(), "failure": failure()}.get(step)
            recorder.add(record) if record else writer.write()

    added, made = totals() - before, Counter(steps)
    assert (added["completed"], added["failed"]) == (made["success"] + made["kept"], made["failure"])
    assert ArchivedJob.objects.count() - rows_before + added["dropped"] == made["kept"] + made["failure"]
