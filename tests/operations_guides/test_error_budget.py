"""Inject a fault every 30 seconds into a project with default settings, and count the error budget of 99.95%.

For the full hour and its report, set ``DRILL_SECONDS=3600`` and pass ``-s``.
"""

import re
import time
from collections import Counter
from contextlib import contextmanager

import pytest

from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import stop
from tests.stateful.test_job_lifecycle import DRILL_SECONDS

pytestmark = pytest.mark.drill

BUDGET = 1 - 0.9995
FAULT_SECONDS = 30

#: The README's promise for a crashed worker's jobs.
RECOVERY_SECONDS = 60

WAITS = """
select extract(epoch from max(run.leased_at) - job.created_at)::float8
from pgbroker.archived_job as job
join pgbroker.execution as run on run.job_id = job.id
where job.state = 10
group by job.id, job.created_at
"""
BUSIEST = """
select process_id from pgbroker.worker join pgbroker.job on job.worker_id = worker.id
where job.state = 1 and job.leased_at > now() - interval '1 second' and process_id = any ('{{{}}}')
group by process_id order by count(*) desc limit 1
"""


class Faults:
    """The faults, and a process manager that replaces workers."""

    def __init__(self, site):
        self.site = site
        self.outages = []

    def kill_worker(self):
        busiest, query = [], BUSIEST.format(",".join(str(each.pid) for each in self.site.workers))
        wait_until(lambda: busiest.extend(self.site.db.sql(query)) or busiest, "a job is running")
        [worker] = [each for each in self.site.workers if each.pid == busiest[0]]
        self.site.workers.remove(worker)
        worker.kill()
        worker.wait()
        self.site.start_worker()

    def deploy(self):
        self.site.start_worker()
        stop(self.site.workers.pop(0))

    def cut_connections(self):
        with self._outage():
            self.site.db.sql("""
                select pg_terminate_backend(pid) from pg_stat_activity
                where datname = current_database() and pid <> pg_backend_pid()
            """)

    def restart_server(self):
        self._restart("fast")

    def crash_server(self):
        self._restart("immediate")

    def _restart(self, mode):
        with self._outage():
            self.site.db.shell(f"pg_ctl stop --mode={mode}")
            self.site.db.start()

    @contextmanager
    def _outage(self):
        started = time.time()
        yield
        self.outages.append((started, time.time()))

    def is_in_outage(self, at):
        """A producer notices a closed connection at its next request, a moment later."""
        return any(start <= at <= end + 1 for start, end in self.outages)


@pytest.mark.expects_errors(*CONNECTION_ERRORS)
def test_faults_stay_within_the_error_budget(deploy):
    site = deploy()
    site.configure("PGBROKER = {}")
    site.start_worker()
    site.start_worker()
    producer = site.produce("place_orders_with_packing()")
    site.producers.append(producer)
    site.wait_for_progress()
    faults, injected = Faults(site), Counter()
    plan = [faults.kill_worker, faults.restart_server, faults.deploy, faults.crash_server, faults.cut_connections]
    plan += [faults.kill_worker, faults.deploy] * 5

    started = time.monotonic()
    for number in range(max(5, int(DRILL_SECONDS / FAULT_SECONDS))):
        fault = plan[number % len(plan)]
        fault()
        injected[fault.__name__] += 1
        site.wait_for_progress()
        time.sleep(max(0, started + (number + 1) * min(FAULT_SECONDS, DRILL_SECONDS / 5) - time.monotonic()))
    seconds = time.monotonic() - started

    assert site.finish() == set()
    jobs, waits = 3 * site.db.one("select count(*) from orders"), site.db.sql(WAITS)
    assert len(waits) == jobs, "every job completed"
    late = sum(wait > RECOVERY_SECONDS for wait in waits)
    refused = Counter(faults.is_in_outage(float(at)) for at in re.findall(r"ERROR at (\S+):", producer.output))
    repeats = site.db.one("select count(*) - count(distinct id) from emails")
    print(  # noqa: T201
        f"\n{seconds:.0f} s with {dict(injected)}: {jobs} jobs completed, {late} late "
        f"(longest wait {max(waits):.1f} s), {repeats} emails repeated. "
        f"{refused[False]} requests refused, and {refused[True]} more during "
        f"{sum(end - start for start, end in faults.outages):.1f} s of database outages."
    )
    # A shorter run has too few jobs for a fraction this small, so it gets the budget of an hour.
    assert late + 3 * refused[False] <= BUDGET * jobs * max(1, 3600 / seconds)
