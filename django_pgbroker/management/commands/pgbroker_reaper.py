"""``manage.py pgbroker_reaper``: run the cleanup tasks for workers that use ``--no-maintenance``."""

from django_pgbroker.domain.dbroles.declaration import MAINTENANCE
from django_pgbroker.maintenance.registry import REAPER_TASKS
from django_pgbroker.management.maintenance_command import MaintenanceCommand


class Command(MaintenanceCommand):
    """Any number of these processes can run at once."""

    help = (
        "Run the cleanup maintenance tasks: recover jobs from lost workers, expire jobs, manage partitions and "
        "sample queue statistics. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "reaper"
    tasks = REAPER_TASKS
    role = MAINTENANCE
