"""``manage.py pgbroker_scheduler``: makes jobs due, beside workers with ``--no-maintenance``."""

from django_pgbroker.maintenance.duties import SCHEDULER_DUTIES
from django_pgbroker.management.duty_command import DutyCommand


class Command(DutyCommand):
    """The duties that make jobs due, in a process of their own; any number of such processes may run."""

    help = (
        "Run the scheduling maintenance tasks: make due jobs pending, enqueue jobs for schedules, resolve "
        "dependencies and end timed pauses. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "scheduler"
    duties = SCHEDULER_DUTIES
