"""Test worker liveness: marking silent workers as lost and deleting old worker rows."""

import logging

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workers import WorkerMonitor
from django_pgbroker.store.workers import mark_lost_workers, mark_worker_stopped, prune_workers, record_heartbeat
from tests.maintenance.connections import stopped_in_mid_statement


def stop_reason(rows, worker_id):
    return rows.one("select stop_reason from pgbroker.worker where id = %s and stopped_at is not null", worker_id)


def test_worker_is_marked_lost_after_five_missed_heartbeats(gateway, rows):
    silent = rows.worker(silent_for=61, heartbeat=12)
    fresh = rows.worker(silent_for=5900, heartbeat=1200)
    unhurried = rows.worker(silent_for=61, heartbeat=60)

    lost = mark_lost_workers(gateway, batch=10)

    assert [worker.id for worker in lost] == [silent]
    assert 61 <= lost[0].silent_seconds < 120
    assert stop_reason(rows, silent) == "lost"
    assert stop_reason(rows, fresh) is None
    assert stop_reason(rows, unhurried) is None


def test_worker_with_heartbeat_in_progress_is_not_marked_lost(gateway, other_gateway, rows):
    worker = rows.worker(silent_for=100)
    with other_gateway.transaction():
        record_heartbeat(other_gateway, worker, running_count=0, concurrency=1, wall_clock=0)
        assert mark_lost_workers(gateway, batch=10) == []
    assert mark_lost_workers(gateway, batch=10) == []
    assert stop_reason(rows, worker) is None


def test_worker_with_heartbeat_after_snapshot_is_not_marked_lost(gateway, rows):
    worker = rows.worker(silent_for=100)
    with stopped_in_mid_statement(rows, lambda: mark_lost_workers(gateway, batch=10)) as answers:
        rows.run("update pgbroker.worker set heartbeat_at = now() where id = %s", worker)
    assert answers == [[]]
    assert stop_reason(rows, worker) is None


def test_heartbeat_clears_lost_mark(gateway, other_gateway, rows):
    worker = rows.worker(silent_for=100)
    mark_lost_workers(gateway, batch=10)
    record_heartbeat(other_gateway, worker, running_count=0, concurrency=1, wall_clock=0)
    assert stop_reason(rows, worker) is None


def test_stopped_worker_keeps_its_stop_reason(gateway, rows):
    worker = rows.worker(silent_for=100)
    mark_worker_stopped(gateway, worker, "drained")
    assert mark_lost_workers(gateway, batch=10) == []
    assert stop_reason(rows, worker) == "drained"


def test_the_jobs_of_a_lost_worker_are_not_touched(gateway, rows):
    worker = rows.worker(silent_for=100)
    job = rows.job(rows.queue(), JobState.RUNNING, worker_id=worker)
    mark_lost_workers(gateway, batch=10)
    assert rows.state_of(job) is JobState.RUNNING


def test_workers_stopped_over_a_week_ago_are_deleted(gateway, rows):
    old = rows.worker(stopped_for=8 * 86400)
    recent = rows.worker(stopped_for=6 * 86400)
    live = rows.worker(silent_for=30 * 86400)

    assert prune_workers(gateway, batch=10, days=7) == 1

    left = rows.one("select array_agg(id order by id) from pgbroker.worker")
    assert old not in left
    assert left == sorted([recent, live])


def test_lost_worker_is_logged_with_id(gateway, rows, caplog):
    worker = rows.worker(silent_for=100)
    tick_result = WorkerMonitor().tick(gateway, batch=10)
    with caplog.at_level(logging.WARNING, "django_pgbroker"):
        for report in tick_result.reports:
            report()
    (record,) = caplog.records
    assert record.event == "worker.lost"
    assert record.fields["id"] == worker


def test_heartbeat_returns_latest_1000_mutes_and_quarantines(gateway, rows):
    rows.run(
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
        " muted_at, quarantined_at) select n, 'shop.Refused', now(), now(), 1, now() - n * interval '1 s',"
        " now() + n * interval '1 s' from generate_series(1, 1100) as n"
    )
    commands = record_heartbeat(gateway, rows.worker(), running_count=0, concurrency=1, wall_clock=0)
    assert commands.suspensions.muted == frozenset(range(1, 1001))
    assert commands.suspensions.quarantined == frozenset(range(101, 1101))
