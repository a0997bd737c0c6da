"""Set up worker processes: their command line, their title and their queues. Each serves one database."""

import sys
from collections.abc import Sequence

from django.core.management.base import CommandError
from django.db.models import Max, Q

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.options import ALL_QUEUES, QueueShare, WorkerOptions, parse_queues

try:
    from setproctitle import setproctitle
except ImportError:
    setproctitle = None


def set_title(title: str) -> None:
    """Set the title that ``ps`` shows, if ``setproctitle`` is installed."""
    if setproctitle:
        setproctitle(title)


def own_command_line(argv: Sequence[str] | None) -> list[str]:
    """Return this process's command line, including the interpreter and its options.

    ``argv`` is the argument of ``run_from_argv()``, or ``None`` under ``call_command()``.

    Raises:
        CommandError: The process was started for another purpose, so its command line must not be repeated.
    """
    arguments = list(argv or [])[1:]
    if not arguments or sys.orig_argv[-len(arguments) :] != arguments:
        raise CommandError(
            "Worker subprocesses cannot be started from call_command(). Run `manage.py pgbroker_worker` from the "
            "command line to use --processes or --reload. With QUEUE_DATABASES, pass --database to serve one database."
        )
    return [sys.executable, *sys.orig_argv[1:]]


def divide_queues(queues: str | None, database: str | None) -> dict[str, tuple[QueueShare, ...]]:
    """Return the queues to serve by database alias. By default, that is every queue of every database.

    Passing both options overrides ``QUEUE_DATABASES``, so that a queue that has moved can be drained.
    """
    settings = get_settings()
    shares = parse_queues(ALL_QUEUES if queues is None else queues)
    if database and queues is not None:
        return {database: shares}
    divided = {
        alias: tuple(
            share for share in shares if share.name == ALL_QUEUES or settings.database_of(share.name, alias) == alias
        )
        for alias in ([database] if database else settings.databases)
    }
    return {alias: own for alias, own in divided.items() if own}


def find_newest_waiting(workers: Sequence[WorkerOptions]) -> set[int]:
    """Return the ID of the newest job that waits for each worker."""
    with all_tenants():
        newest = {
            Job.objects.using(options.database)
            .filter(
                Q() if options.serves_all_queues else Q(queue__name__in=options.named_queues),
                state__in=(JobState.PENDING, JobState.SCHEDULED),
                job_type__name__in=options.job_type_names(),
            )
            .aggregate(newest=Max("id"))["newest"]
            for options in workers
        }
    return newest - {None}
