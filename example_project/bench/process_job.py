"""The job type of the ``process`` benchmark. Child processes register it by importing this module."""

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.registry import JobType, registry
from example_project.bench.handlers import do_nothing
from example_project.bench.scratch import JOB_TYPE, QUEUE


def do_nothing_in_child(recipient: str, note: str) -> None:
    """Do nothing. The handler is defined here so that child processes import this module."""
    do_nothing(recipient, note)


registry.register(JobType(name=JOB_TYPE, handler=do_nothing_in_child, queue=QUEUE, executor=ExecutorKind.PROCESS))
