"""``manage.py pgbroker_reaper``: recovers, expires, measures and tidies, beside workers with ``--no-maintenance``."""

from django_pgbroker.maintenance.duties import REAPER_DUTIES
from django_pgbroker.management.duty_command import DutyCommand


class Command(DutyCommand):
    """The duties that keep the broker tidy, in a process of their own; any number of such processes may run."""

    help = (
        "Run the cleanup maintenance tasks: recover jobs from lost workers, expire jobs, manage partitions and "
        "sample queue statistics. Workers also run these tasks unless you start them with --no-maintenance."
    )
    label = "reaper"
    duties = REAPER_DUTIES
