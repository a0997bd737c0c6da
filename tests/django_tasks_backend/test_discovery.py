"""Real processes find tasks at startup."""

import pytest

from django_pgbroker import JobHandle
from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

ENQUEUE = """
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import task
from tests.django_tasks_backend.app import elsewhere, tasks

late = task(functions.echo)
tasks = [tasks.process_id, tasks.usually_immediate.using(backend="default"), elsewhere.listed, tasks.crash, late]
late.enqueue()
print(*[each.enqueue().id for each in tasks])
"""


def manage(*arguments):
    settings = {"JOB_MODULES": ["jobs", "tests.django_tasks_backend.app.elsewhere"]}
    environment = {"DJANGO_SETTINGS_MODULE": "tests.django_tasks_backend.settings"}
    process = ManageProcess(arguments, settings, database_of_this_run(), environment)
    try:
        assert process.wait() == 0, process.output
    finally:
        process.kill()
    return process


@pytest.mark.expects_errors("job.dead", "JobFailed")
def test_a_worker_and_its_children_run_only_the_discovered_tasks(broker_database):
    producer = manage("shell", "-c", ENQUEUE)
    in_child, redirected, listed, crashed, late = (JobHandle(each) for each in producer.lines[-1].split())

    worker = manage("pgbroker_worker", "--until-empty", "--child-processes=1")

    assert in_child.result() not in (None, worker.pid)
    assert (redirected.result(), listed.result()) == ("redirected", "listed")
    assert any(f"id={crashed.id}-" in line and "state=FAILED" in line for line in worker.lines)
    assert not late.status().is_finished
    [warning] = [line for line in producer.lines if "task.undiscovered" in line]
    assert "'tests.django_tasks_backend.functions'" in warning
    assert worker.has_logged("(django_pgbroker.W008) tests.django_tasks_backend.celery_app.tasks")
