"""When only the listener's connection is cut, the worker reconnects it instead of relying on polling."""

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until

LISTENER = """
    select pid from pg_stat_activity
    where datname = current_database() and application_name like 'pgbroker listener%%'
"""


def test_jobs_start_promptly_after_the_listener_reconnects(declare, start, rows, settings):
    rarely = {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}
    settings.PGBROKER = rarely
    noop = declare("tests.noop")(lambda: 1)
    start(concurrency=1)
    first = noop.enqueue()
    wait_until(lambda: first.status() is JobState.COMPLETED, "it works", 120)

    # These waits end before the next poll, so only the listener can start the jobs.
    for _ in range(2):
        settings.PGBROKER = {**rarely, "LISTEN": False}
        unheard = noop.enqueue()
        settings.PGBROKER = rarely
        wait_until(lambda: rows.one(LISTENER), "it listens")
        rows.run(f"select pg_terminate_backend(pid) from ({LISTENER}) as victim")
        wait_until(lambda handle=unheard: handle.status() is JobState.COMPLETED, "it polls on reconnect", 45)
        later = noop.enqueue()
        wait_until(lambda handle=later: handle.status() is JobState.COMPLETED, "a notification starts the job", 45)
