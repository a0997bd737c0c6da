"""``manage.py pgbroker_scheduler``: run the scheduling tasks for workers that use ``--no-maintenance``."""

from contextlib import AbstractContextManager

from django_pgbroker.maintenance.registry import SCHEDULER_TASKS
from django_pgbroker.management.maintenance_command import MaintenanceCommand
from django_pgbroker.service.report import checking_schedules


class Command(MaintenanceCommand):
    """Any number of these processes can run at once."""

    help = (
        "Run the scheduling maintenance tasks: make due jobs pending, enqueue jobs for schedules, resolve "
        "dependencies and end timed pauses. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "scheduler"
    tasks = SCHEDULER_TASKS

    def checking(self, alias: str, *, once: bool) -> AbstractContextManager[None]:
        return checking_schedules(alias, self.stdout.write, is_brief=once, runs_jobs=False)
