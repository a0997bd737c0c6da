"""Transactional jobs take effect exactly once, despite kills at each step and lost responses to commits."""

import signal

import pytest

from tests.fault_injection import crash_points, jobs
from tests.fault_injection.proxy import Proxy
from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

JOBS = 300

IN_COMMIT = """
create or replace function wait_in_commit() returns trigger language plpgsql as $$
begin
    while exists (select from gate where name = 'slow commits') and clock_timestamp() < now() + interval '60 s' loop
        perform pg_sleep(0.05);
    end loop;
    return null;
end $$;
create constraint trigger effect_waits after insert on effect deferrable initially deferred
for each row when (new.what = 'done') execute function wait_in_commit();
"""

COMMITTING = """
select pid from pg_stat_activity
where datname = current_database() and query ilike '%%commit' and state = 'active' and wait_event = 'PgSleep'
"""


def check_each_once(harness, handles):
    """Check that each payment, and each job that it enqueued, happened exactly once."""
    ids = [handle.id for handle in handles]
    paid = "select count(*), count(distinct job_id) from effect where what = %s"
    with harness.connect() as connection:
        for what in ("paid", "done"):
            assert connection.execute(paid, [what]).fetchone() == (len(ids), len(ids))
        assert connection.execute("select count(*) from effect where what = 'notified'").fetchone()[0] >= len(ids)
        notices = "select count(*) from pgbroker.archived_job join pgbroker.job_type on job_type.id = job_type_id "
        assert connection.execute(f"{notices} where name = 'drill.notify'").fetchone()[0] == len(ids)
        completed = "select count(*) from pgbroker.execution where outcome = 1 and job_id = any(%s)"
        assert connection.execute(completed, [ids]).fetchone()[0] == len(ids)


@pytest.mark.parametrize("point", crash_points.ATOMIC_POINTS)
def test_a_worker_killed_at_any_step_pays_exactly_once(harness, point):
    victim = harness.start_worker("--concurrency", "2", "--no-maintenance", crash=f"{point}:3")
    wait_until(lambda: victim.has_logged("worker.started"), "it is ready", 30)
    handles = [jobs.pay.enqueue() for _ in range(JOBS)]
    wait_until(lambda: not victim.is_alive, "it has died", 30)
    assert victim.wait() == -signal.SIGKILL

    harness.start_worker("--concurrency", "4").wait_until_ready()
    harness.job_ids += [handle.id for handle in handles]
    harness.finish()
    check_each_once(harness, handles)


def test_a_worker_killed_while_the_server_commits_pays_exactly_once(harness):
    harness.run(IN_COMMIT)
    harness.run("insert into gate values ('slow commits')")
    victim = harness.start_worker("--concurrency", "4", "--no-maintenance")
    wait_until(lambda: victim.has_logged("worker.started"), "it is ready", 30)
    handles = [jobs.pay.enqueue() for _ in range(20)]
    wait_until(lambda: harness.one(COMMITTING), "the server commits", 30)
    victim.send(signal.SIGKILL)
    assert victim.wait(30) == -signal.SIGKILL

    harness.run("delete from gate")
    harness.start_worker("--concurrency", "4").wait_until_ready()
    harness.job_ids += [handle.id for handle in handles]
    harness.finish()
    check_each_once(harness, handles)


@pytest.fixture
def proxy(harness):
    """A proxy whose connections the test can cut."""
    made = Proxy(harness.database)
    yield made
    made.close()


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_connection_cut_during_commit_pays_exactly_once(harness, proxy):
    """The server still commits. The worker gets no response and reports a failure, which the fencing token rejects."""
    harness.run(IN_COMMIT)
    harness.run("insert into gate values ('slow commits')")
    worker = harness.start_worker("--concurrency", "4", database=proxy.database)
    wait_until(lambda: worker.has_logged("worker.started"), "it is ready", 30)
    handles = [jobs.pay.enqueue() for _ in range(20)]
    wait_until(lambda: harness.one(COMMITTING), "the server commits", 30)
    proxy.cut()
    harness.run("delete from gate")
    wait_until(lambda: worker.has_logged("job.failed"), "a commit gets no response", 30)
    assert worker.is_alive

    harness.job_ids += [handle.id for handle in handles]
    harness.finish()
    check_each_once(harness, handles)
