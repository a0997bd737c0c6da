"""Validate the names of queues, job types and tenants, and define the built-in names."""

import re
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from fnmatch import fnmatchcase

from django_pgbroker.domain.errors import InvalidName, show_value
from django_pgbroker.domain.validation import plain

DEFAULT_TENANT = "default"

#: The job type that runs bulk actions in the background. The actor in its arguments is trusted.
BULK_JOB_TYPE = "pgbroker.change_jobs"

#: The job type that runs actions on very large run groups.
GROUP_JOB_TYPE = "pgbroker.change_run_group"

REORDER_JOB_TYPE = "pgbroker.reorder_queue"
RELEASE_JOB_TYPE = "pgbroker.release_error"

#: Internal job types. Their jobs can't be edited, cloned or redriven.
INTERNAL_JOB_TYPES = frozenset({BULK_JOB_TYPE, GROUP_JOB_TYPE, REORDER_JOB_TYPE, RELEASE_JOB_TYPE})

#: The tasks that every Celery app has.
CELERY_INTERNAL_TASKS = frozenset(
    f"celery.{name}"
    for name in ("accumulate", "backend_cleanup", "chain", "chord", "chord_unlock", "chunks", "group", "map", "starmap")
)

#: The job type that delivers an email, and the backend that enqueues it.
MAIL_JOB_TYPE = "pgbroker.send_mail"
MAIL_BACKEND = "django_pgbroker.mail.EmailBackend"

#: The queue of outbox messages and forwarding jobs. Every database has its own.
OUTBOX_QUEUE = "outbox"

#: Job type names, followed by the name of a destination or by a database alias.
OUTBOX_PREFIX = "pgbroker.outbox."
FORWARD_PREFIX = "pgbroker.forward."

_JOB_TYPE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:-]{0,199}")
_QUEUE = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}")
_TENANT_LENGTH = 100

#: difflib needs about 40 bytes of memory for each character.
_MAX_COMPARED_LENGTH = 500


def check_job_type_name(name: object) -> str:
    """Return a valid job type name, or raise ``InvalidName``."""
    name = plain(name)
    if type(name) is str and _JOB_TYPE.fullmatch(name):
        return name
    raise InvalidName(
        f"Invalid job type name {show_value(name)}. Use 1 to 200 characters from A-Z a-z 0-9 _ . : - and start with a "
        "letter, digit or underscore."
    )


def check_queue_name(name: object) -> str:
    """Return a valid queue name, or raise ``InvalidName``. Colons are reserved for ``--queues name:weight``."""
    name = plain(name)
    if type(name) is str and _QUEUE.fullmatch(name):
        return name
    raise InvalidName(
        f"Invalid queue name {show_value(name)}. Use 1 to 100 characters from A-Z a-z 0-9 _ . - and start with a "
        "letter, digit or underscore."
    )


def check_tenant_name(name: object) -> str:
    """Return a valid tenant name, or raise ``InvalidName``."""
    name = plain(name)
    if type(name) is str and 0 < len(name) <= _TENANT_LENGTH and name.isprintable() and name == name.strip():
        return name
    raise InvalidName(
        f"Invalid tenant name {show_value(name)}. Use 1 to 100 printable characters without leading or trailing spaces."
    )


def is_delivery(job_type: str) -> bool:
    """Return whether a job type delivers outbox messages or forwards jobs."""
    return job_type.startswith((OUTBOX_PREFIX, FORWARD_PREFIX))


def is_built_in(job_type: str) -> bool:
    """Return whether django_pgbroker itself declares a job type."""
    return job_type in INTERNAL_JOB_TYPES or job_type == MAIL_JOB_TYPE or is_delivery(job_type)


def find_route[T](name: str, routes: Mapping[str, T]) -> T | None:
    """Return the value for an exact name, or else for the first pattern that matches."""
    if not routes or name in routes:
        return routes.get(name)
    return next((value for pattern, value in routes.items() if fnmatchcase(name, pattern)), None)


def suggest(name: str, known: Iterable[str]) -> str:
    """Return a sentence that suggests similar names, or lists all names if there are few. It may be empty."""
    name = name[:_MAX_COMPARED_LENGTH]
    names = sorted(known)
    folded = {other.casefold(): other for other in names}
    close = get_close_matches(name, names, n=3, cutoff=0.6)
    if not close:
        close = [folded[other] for other in get_close_matches(name.casefold(), folded, n=3, cutoff=0.6)]
    if close:
        return f"Did you mean {' or '.join(map(repr, close))}?"
    if names and len(names) <= 10:
        return f"Choices are: {', '.join(map(repr, names))}."
    return ""
