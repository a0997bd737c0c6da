"""``manage.py pgbroker_scheduler``: run the scheduling tasks for workers that use ``--no-maintenance``."""

from django_pgbroker.maintenance.registry import SCHEDULER_TASKS
from django_pgbroker.management.maintenance_command import MaintenanceCommand


class Command(MaintenanceCommand):
    """Any number of these processes can run at once."""

    help = (
        "Run the scheduling maintenance tasks: make due jobs pending, enqueue jobs for schedules, resolve "
        "dependencies and end timed pauses. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "scheduler"
    tasks = SCHEDULER_TASKS
