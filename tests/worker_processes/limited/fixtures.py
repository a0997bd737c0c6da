"""The limited job types and their workers. Importing the job types during collection would put them in every test."""

from importlib import import_module

import pytest

from django_pgbroker.operations.job_types import DeclaredJob
from django_pgbroker.registry import registry
from tests.worker_processes.history import check_history
from tests.worker_processes.processes import ManageProcess, database_of_this_run


@pytest.fixture
def limited():
    """The module of the job types, registered for one test."""
    module = import_module("tests.worker_processes.limited.jobs")
    declared = [each for each in vars(module).values() if isinstance(each, DeclaredJob) and "limited." in each.name]
    for job_type in declared:
        if not registry.knows(job_type.name):
            registry.register(job_type)
    yield module
    for job_type in declared:
        registry.forget(job_type.name)


@pytest.fixture
def start_limited(tracker):
    """Starts a worker without waiting for it. After the test, workers are killed and every job's history is checked."""
    started = []

    def start(*arguments, database=None, **settings):
        module = {"DJANGO_SETTINGS_MODULE": "tests.worker_processes.limited.settings"}
        command = ("pgbroker_worker", *arguments)
        started.append(ManageProcess(command, settings, database or database_of_this_run(), module))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        print(f"--- worker {process.pid}\n{process.output}")  # noqa: T201 - shown by pytest if the test fails
    check_history(tracker.job_ids)
