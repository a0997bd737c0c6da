"""The check of several queues, and the members of wake groups."""

import pytest

from django_pgbroker import JobState
from django_pgbroker.store.waking import MAX_COUNTED, check_queues, join_wake_groups


def test_each_queue_is_checked_for_its_own_job_types_and_versions(gateway, job_rows):
    job_rows.job(due_in=-1000)
    job_rows.job(due_in=-3000, expires_in=-1)
    job_rows.job(JobState.RUNNING)
    job_rows.job(JobState.SCHEDULED, due_in=5000)
    newer = job_rows.job(due_in=-2000)
    job_rows.rows.run("update pgbroker.job_payload set version = 3 where job_id = %s", newer)
    queue, types = job_rows.queue, f"{{0,{job_rows.job_type}}}"

    checks = check_queues(
        gateway, [(queue, types, "{9,2}"), (queue, "{}", "{}"), (0, types, "{9,2}"), (queue, types, "{1,3}")]
    )

    assert [each.pending for each in checks] == [1, 0, 0, 2]
    assert [each.waited_seconds for each in checks] == pytest.approx([1000, None, None, 2000], abs=300)
    assert [each.due_seconds for each in checks] == pytest.approx([5000, 5000, None, 5000], abs=300)


def test_a_paused_queue_only_has_jobs_to_promote(gateway, job_rows):
    job_rows.job()
    job_rows.job(JobState.SCHEDULED)
    job_rows.rows.run("update pgbroker.queue set paused_at = now()")
    assert check_queues(gateway, [(job_rows.queue, f"{{{job_rows.job_type}}}", "{2}")])[0][:2] == (0, 1)


def test_a_backlog_of_other_types_may_hide_a_job(gateway, job_rows):
    job_rows.fill(MAX_COUNTED + 1)
    assert check_queues(gateway, [(job_rows.queue, "{0}", "{1}")])[0].pending == MAX_COUNTED


def test_groups_have_the_live_workers_that_joined_them(gateway, rows):
    first, second, _of_an_earlier_release = rows.worker(heartbeat=600), rows.worker(), rows.worker()
    for worker in (first, rows.worker(silent_for=60), rows.worker(stopped_for=0)):
        join_wake_groups(gateway, worker, None, [1, 2])
    assert join_wake_groups(gateway, second, None, [2, 3]) == {2: (first, second), 3: (second,)}
    assert join_wake_groups(gateway, second, None, []) == {2: (first,), 3: ()}
    assert join_wake_groups(gateway, second, None, []) == {}


def test_workers_that_join_at_once_do_not_wait_and_find_each_other_next_time(gateway, other_gateway, rows):
    first, second = rows.worker(heartbeat=600), rows.worker(heartbeat=600)
    with other_gateway.transaction():
        assert join_wake_groups(other_gateway, first, None, [1]) == {1: (first,)}
        assert join_wake_groups(gateway, second, None, [1]) == {1: (second,)}
        assert join_wake_groups(gateway, first, None, [1]) is None
    assert join_wake_groups(gateway, first, None, [1]) == {1: (first, second)}


def test_a_read_only_server_reports_a_job_so_that_a_claim_fails(gateway, job_rows):
    gateway.connection.execute("set default_transaction_read_only = on")
    assert check_queues(gateway, [(job_rows.queue, "{0}", "{1}")])[0].pending == 1
