"""Send values as arguments, results, steps, cursors and signals, with default settings and a concurrency limit."""

import json
import signal
from contextlib import ExitStack

import pytest
from django.db import connections

from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import ManageProcess

#: Skip the minute for which a killed worker keeps its job and the job's concurrency limit.
OUTWAIT_WORKER = """
update pgbroker.job set lease_expires_at = now() where lease_expires_at is not null;
update pgbroker.worker set stop_reason = 'lost', stopped_at = now() - interval '10 minutes';
"""

each_size = pytest.mark.parametrize(
    "names",
    [["3 MB", "small"], pytest.param(["text", "words", "rows"], marks=pytest.mark.drill)],
    ids=["3 MB", "16 MiB"],
)


def relay(names, databases, settings, *, worker_databases=None, is_killed=False):
    """Fail unless each value arrives as it was sent. With ``is_killed``, a second worker resumes the first's job."""
    environment = {"DJANGO_SETTINGS_MODULE": f"{__package__}.settings", "RELAY_PGBROKER": json.dumps(settings)}
    home = settings.get("QUEUE_DATABASES", {}).get("reports", "default")

    with ExitStack() as stack:

        def start(databases, *arguments):
            process = ManageProcess(arguments, {}, databases, environment)
            stack.callback(lambda: print(process.output))  # noqa: T201 - shown by pytest where a test fails
            stack.callback(process.kill)
            return process

        def start_worker(alias):
            return start(worker_databases or databases, "pgbroker_worker", "--database", alias)

        code = f"from {__package__}.jobs import produce; produce({names}, {is_killed})"
        producer = start(databases, "shell", "-c", code)
        wait_until(lambda: producer.has_logged("enqueued") or not producer.is_alive, "it has enqueued", seconds=300)
        assert producer.is_alive
        workers = {alias: start_worker(alias) for alias in databases}
        if is_killed:
            assert workers[home].wait(300) == -signal.SIGKILL
            with connections[home].cursor() as cursor:
                cursor.execute(OUTWAIT_WORKER)
            workers[home] = start_worker(home)
        processes = [producer, *workers.values()]
        wait_until(lambda: not all(each.is_alive for each in processes), "the jobs have run", seconds=600)
        assert [each.process.poll() for each in processes] == [0] + [None] * len(workers)
        for worker in workers.values():
            worker.send(signal.SIGTERM)
        assert [worker.wait() for worker in workers.values()] == [0] * len(workers)
