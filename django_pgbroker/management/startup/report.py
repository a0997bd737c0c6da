"""The startup report of ``pgbroker_worker``: its job types, and warnings about the project's setup."""

import textwrap
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import product

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.operations.databases import committing
from django_pgbroker.operations.doctor.finding import Level
from django_pgbroker.operations.doctor.schedules import compare_declared_schedules
from django_pgbroker.operations.doctor.workers import find_unserved_queues
from django_pgbroker.registry import registry
from django_pgbroker.runtime.connections import describe_error
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.options import ALL_QUEUES, WorkerOptions

_MAX_LISTED = 20

#: Workers that start together have this long to register before their queues count as unserved.
_GRACE_SECONDS = 3.0

#: The longest that a worker waits for the checks.
_WAIT_SECONDS = 2.0


def report_job_types(options: WorkerOptions, write: Callable[[str], object], *, is_verbose: bool) -> None:
    """Print and log the project's job types that the worker runs, and warn if the project has none."""
    names = sorted({registry.get(name).name for name in options.job_type_names() if not _is_internal(name)})
    if names:
        text = f"Job types ({len(names):,}): {', '.join(names) if is_verbose else _list_some(names)}."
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
def checking_setup(workers: Sequence[WorkerOptions], disconnect: Callable[[], None]) -> Iterator[None]:
    """Run the setup checks once in a background thread, so that they cannot delay or stop the worker.

    With ``max_connections`` they run first, because their connection would exceed the limit later.
    """
    worker_exited, options = threading.Event(), workers[0]
    served = {each.database: [share.name for share in each.queues] for each in workers}
    # Check every database, because each needs a worker to forward its jobs.
    databases = options.settings.databases if options.database in options.settings.databases else [options.database]

    def run() -> None:
        if not options.max_connections and worker_exited.wait(_GRACE_SECONDS) and not options.until_empty:
            return
        checks: list[Callable[[str], None]] = [partial(_check_queues, served), _check_schedules]
        for database, check in product(databases, checks):
            try:
                with all_tenants(), committing(database):
                    check(database)
            except Exception as error:
                telemetry.debug("worker.check_failed", f"A startup check failed: {describe_error(error)}")
        disconnect()

    thread = threading.Thread(target=run, name="pgbroker-setup-checks", daemon=True)
    thread.start()
    if options.max_connections:
        thread.join(_WAIT_SECONDS)
    try:
        yield
    finally:
        worker_exited.set()
        if options.until_empty:
            thread.join(_WAIT_SECONDS)


def _check_queues(served: Mapping[str, Sequence[str]], database: str) -> None:
    own = served.get(database, ())
    if ALL_QUEUES not in own and (queues := find_unserved_queues(database, own)):
        option = f" --database {database}" if get_settings().has_several_databases else ""
        telemetry.warning(
            "worker.unserved_queues",
            f"No running worker serves the {'queue' if len(queues) == 1 else 'queues'} {_list_some(queues)}. Run "
            f"`manage.py pgbroker_worker --queues {','.join(queues[:_MAX_LISTED])}{option}`, or change --queues "
            "here.",
            queues=_Names(queues),
        )


def _check_schedules(database: str) -> None:
    finding = compare_declared_schedules(database)
    if finding.level is not Level.OK:
        telemetry.warning("schedule.out_of_sync", f"{finding.summary} {finding.remedy}")


def _list_some(names: Sequence[str]) -> str:
    more = len(names) - _MAX_LISTED
    return ", ".join(names[:_MAX_LISTED]) + (f" and {more:,} more" if more > 0 else "")


class _Names(list[str]):
    """A log field that is shortened in the message and complete in structured logs."""

    def __str__(self) -> str:
        return f"[{_list_some(self)}]"
