"""``manage.py pgbroker_scheduler``: run the scheduling tasks for workers that use ``--no-maintenance``."""

from django_pgbroker.maintenance.duties import SCHEDULER_DUTIES
from django_pgbroker.management.duty_command import DutyCommand


class Command(DutyCommand):
    """Any number of these processes can run at once."""

    help = (
        "Run the scheduling maintenance tasks: make due jobs pending, enqueue jobs for schedules, resolve "
        "dependencies and end timed pauses. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "scheduler"
    duties = SCHEDULER_DUTIES
