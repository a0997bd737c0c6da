"""The startup report of a worker or scheduler: its job types, and warnings about the project's setup."""

import textwrap
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import product

from django.conf import settings as django_settings
from django.db import Error, connections

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.limits.rules import MAX_RATE, LimitKind
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.models import Limit
from django_pgbroker.operations.databases import committing
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.operations.doctor.schedules import compare_declared_schedules
from django_pgbroker.operations.doctor.workers import list_queues_to_serve, list_undeclared_types
from django_pgbroker.operations.problems.descriptions import (
    advise_worker,
    describe_unknown_type,
    describe_unserved_queue,
    list_some,
    summarize,
)
from django_pgbroker.operations.schedules.health import lacks_scheduler
from django_pgbroker.operations.schedules.occurrences import find_queues
from django_pgbroker.operations.schedules.sync import list_declared, sync_edits
from django_pgbroker.operations.schedules.sync_report import describe_sync
from django_pgbroker.operations.setup.installation import try_to_sync_schedules
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.options import ALL_QUEUES, WorkerOptions

type Check = Callable[[str], None]
type Writer = Callable[[str], object]

_MAX_LISTED = 20

#: Workers that start together have this long to register before their queues count as unserved.
_GRACE_SECONDS = 3.0

#: The longest that a worker waits for the checks.
_WAIT_SECONDS = 2.0


def report_job_types(options: WorkerOptions, write: Writer, *, is_verbose: bool) -> None:
    """Print and log the project's job types that the worker runs, and warn if the project has none."""
    names = sorted({registry.get(name).name for name in options.job_type_names() if not _is_internal(name)})
    if names:
        text = f"Job types ({len(names):,}): {', '.join(names) if is_verbose else list_some(names, _MAX_LISTED)}."
        if len(names) > _MAX_LISTED and not is_verbose:
            text += " Use -v 2 to list them all."
        write(textwrap.fill(text, 100, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False))
    queues = [share.name for share in options.queues]
    telemetry.info("worker.configured", "Loaded the job types.", queues=_Names(queues), job_types=_Names(names))
    if all(map(_is_internal, registry.names())):
        modules = options.settings.job_modules
        places = ", ".join(repr(name) if "." in name else f"{name}.py in each installed app" for name in modules)
        telemetry.warning(
            "worker.no_job_types",
            f"No job types were found. Searched {places or 'no modules'}. Check that your app is in INSTALLED_APPS. If "
            "your jobs are in another module, such as tasks.py, add it to PGBROKER['JOB_MODULES'].",
        )


def _is_internal(job_type: str) -> bool:
    return job_type in INTERNAL_JOB_TYPES or forwarding_target(job_type) is not None


@contextmanager
def checking_setup(
    workers: Sequence[WorkerOptions], disconnect: Callable[[], None], write: Writer, *, with_maintenance: bool
) -> Iterator[None]:
    """Run the setup checks of ``pgbroker_worker``. With ``DEBUG``, sync the schedules first.

    With ``max_connections`` the checks run before the worker, because their connection would exceed the limit later.
    """
    options = workers[0]
    served = {each.database: [share.name for share in each.queues] for each in workers}
    # Check every database, because each needs a worker to forward its jobs.
    databases = options.settings.databases if options.database in options.settings.databases else [options.database]
    checks: list[Check] = [partial(_check_queues, served), _check_schedules, _check_job_types, _check_rate_limits]
    if not (with_maintenance or options.until_empty):
        checks.append(_check_scheduler)
    _sync_if_debugging(databases, disconnect, write)
    with _checking(checks, databases, disconnect, is_first=bool(options.max_connections), is_brief=options.until_empty):
        yield


def _log_sync(line: str) -> None:
    telemetry.info("schedule.synced", line)


@contextmanager
def checking_schedules(
    database: str, write: Writer = _log_sync, *, is_brief: bool = False, runs_jobs: bool = True
) -> Iterator[None]:
    """Like ``checking_setup()``, for the other processes that run schedules. ``is_brief`` if one exits by itself."""
    _sync_if_debugging([database], connections.close_all, write)
    checks: list[Check] = [_check_schedules, _check_scheduled_queues]
    if runs_jobs:
        checks += [_check_job_types, _check_rate_limits]
    with _checking(checks, [database], connections.close_all, is_brief=is_brief):
        yield


def _sync_if_debugging(databases: Sequence[str], disconnect: Callable[[], None], write: Writer) -> None:
    """In production only a deploy may sync, or a worker that restarts with old code would undo it."""
    if not django_settings.DEBUG:
        return
    for database in databases:
        # The worker reports an unreachable database, and waits for it.
        with suppress(Error), all_tenants(), committing(database):
            for line in describe_sync(try_to_sync_schedules(database, sync=sync_edits)):
                write(line)
    disconnect()


@contextmanager
def _checking(
    checks: Sequence[Check],
    databases: Sequence[str],
    disconnect: Callable[[], None],
    *,
    is_brief: bool,
    is_first: bool = False,
) -> Iterator[None]:
    """Run the checks once in a background thread, so that they cannot delay or stop the process."""
    has_exited = threading.Event()

    def run() -> None:
        if not is_first and has_exited.wait(_GRACE_SECONDS) and not is_brief:
            return
        for database, check in product(databases, checks):
            try:
                with all_tenants(), committing(database):
                    check(database)
            except Exception as error:
                telemetry.debug("worker.check_failed", f"A startup check failed: {describe_error(error)}")
        disconnect()

    thread = threading.Thread(target=run, name="pgbroker-setup-checks", daemon=True)
    thread.start()
    if is_first:
        thread.join(_WAIT_SECONDS)
    try:
        yield
    finally:
        has_exited.set()
        if is_brief:
            thread.join(_WAIT_SECONDS)


def _check_queues(served: Mapping[str, Sequence[str]], database: str) -> None:
    if ALL_QUEUES not in (own := served.get(database, ())):
        queues = list_queues_to_serve(database, own, _list_scheduled_queues(database))
        _warn_of_unserved(database, queues, ", or change --queues here")


def _check_scheduled_queues(database: str) -> None:
    if scheduled := _list_scheduled_queues(database):
        _warn_of_unserved(
            database, [name for name in list_queues_to_serve(database, (), scheduled) if name in scheduled]
        )


def _list_scheduled_queues(database: str) -> set[str]:
    """Leave out the built-in job types, which Celery's workers run without listing their queue."""
    queues: set[str] = set()
    with suppress(ConfigurationError):  # _check_schedules() reports it.
        for each in list_declared(database) if database in get_settings().databases else ():
            if not getattr(each.spec.target, "job", "").startswith("pgbroker."):
                queues |= find_queues(each.spec, each.tenant)
    return queues


def _warn_of_unserved(database: str, queues: Sequence[str], alternative: str = "") -> None:
    if queues:
        telemetry.warning(
            "worker.unserved_queues",
            f"{summarize([describe_unserved_queue(name) for name in queues])} "
            f"{advise_worker(queues[:_MAX_LISTED], database)}{alternative}.",
            queues=_Names(queues),
        )


def _database_option(database: str) -> str:
    return f" --database {database}" if get_settings().has_several_databases else ""


def _check_job_types(database: str) -> None:
    if names := list_undeclared_types(database):
        problems = [describe_unknown_type(name) for name in names]
        telemetry.warning(
            "worker.unknown_types",
            f"{summarize(problems)} {problems[0].remedy}",
            job_types=_Names(names),
            database=database,
        )


def _check_rate_limits(database: str) -> None:
    """On other brokers, a restart undoes Celery's ``control.rate_limit()``."""
    for limit in Limit.objects.using(database).filter(kind=LimitKind.RATE, overridden_by="celery"):
        value = "off" if limit.maximum == MAX_RATE else f"{limit.maximum} per {limit.per_seconds:g}s"
        telemetry.warning(
            "celery.rate_limit_stored",
            f"The rate limit from an earlier control.rate_limit() still applies to all workers: {value}. To undo it, "
            f"run `manage.py pgbroker_limits reset {limit.name} --kind rate`.",
            job_type=limit.name,
            database=database,
        )


def _check_scheduler(database: str) -> None:
    if lacks_scheduler(database):
        telemetry.warning(
            "schedule.no_scheduler",
            "No process is running the schedules, and this worker has --no-maintenance. Remove that option, or run "
            f"`manage.py pgbroker_scheduler{_database_option(database)}`.",
            database=database,
        )


def _check_schedules(database: str) -> None:
    finding = compare_declared_schedules(database)
    if finding.level is not Level.OK:
        telemetry.warning("schedule.out_of_sync", f"{finding.summary} {finding.remedy}", database=database)


class _Names(list[str]):
    """A log field that is shortened in the message and complete in structured logs."""

    def __str__(self) -> str:
        return f"[{list_some(self, _MAX_LISTED)}]"
