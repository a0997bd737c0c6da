"""``manage.py pgbroker_reaper``: run the cleanup tasks for workers that use ``--no-maintenance``."""

from django_pgbroker.maintenance.duties import REAPER_DUTIES
from django_pgbroker.management.duty_command import DutyCommand


class Command(DutyCommand):
    """Any number of these processes can run at once."""

    help = (
        "Run the cleanup maintenance tasks: recover jobs from lost workers, expire jobs, manage partitions and "
        "sample queue statistics. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "reaper"
    duties = REAPER_DUTIES
