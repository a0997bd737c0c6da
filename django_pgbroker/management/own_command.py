"""Rebuild this process's command line, to start worker subprocesses."""

import sys
from collections.abc import Sequence

from django.core.management.base import CommandError


def repeat_command(argv: Sequence[str] | None) -> list[str]:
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
