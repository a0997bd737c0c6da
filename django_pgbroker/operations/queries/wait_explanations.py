"""The sentence and the next step for each cause of a wait. A job's page and the reports of stalls share them."""

from shlex import quote

from django.utils.translation import gettext as _

from django_pgbroker.domain.formatting import describe_seconds, gettext_noop
from django_pgbroker.operations.queries.wait_causes import WaitCause

_START_WORKER = "pgbroker_worker --queues %(queue)s"
_LIST_WORKERS = "pgbroker_workers list"

#: The sentence for each cause, and the command that removes it or shows more.
_TEXTS = {
    WaitCause.EXPIRED: (
        gettext_noop("The job has expired and will not start. Maintenance archives it while a worker is running."),
        "",
    ),
    WaitCause.LEASE_EXPIRED: (
        gettext_noop(
            "The job awaits recovery: its worker has died or is frozen, or the handler missed its heartbeat. "
            "Maintenance reclaims the job while another worker is running."
        ),
        _LIST_WORKERS,
    ),
    WaitCause.QUEUE_PAUSED: (gettext_noop("The queue is paused."), "pgbroker_queues resume %(queue)s"),
    WaitCause.NO_WORKER: (gettext_noop("No worker serves this queue. Start one."), _START_WORKER),
    WaitCause.WORKERS_PAUSED: (
        gettext_noop("An operator has paused this queue on every worker that can run the job. Resume it there."),
        _LIST_WORKERS,
    ),
    WaitCause.UNKNOWN_TYPE: (
        gettext_noop(
            "No worker knows this job type. Deploy the code that defines it and restart the workers, or check their "
            "--types and --exclude-types."
        ),
        "",
    ),
    WaitCause.TYPE_NOT_SERVED: (
        gettext_noop("The workers of this queue don't run this job type. Start one that does."),
        _START_WORKER,
    ),
    WaitCause.NEWER_VERSION: (
        gettext_noop("The job was enqueued by newer code than its workers have. Deploy that code, or cancel the job."),
        "",
    ),
    WaitCause.DEPENDENCIES: (gettext_noop("Its dependencies have not all finished."), ""),
    WaitCause.BREAKER: (gettext_noop("A circuit breaker is open."), "pgbroker_breakers list"),
    WaitCause.QUARANTINE: (gettext_noop("The job, its job type or its error is quarantined."), ""),
    WaitCause.CHUNK: (gettext_noop("It is waiting for its chunk to fill, or for a limit to let the chunk start."), ""),
    WaitCause.LIMIT: (gettext_noop("A limit or an earlier job in its sequence is holding it back."), ""),
    WaitCause.ENCRYPTION_KEY: (
        gettext_noop("The last worker had no key for its sensitive arguments. Check ENCRYPTION_KEYS."),
        "",
    ),
    WaitCause.DEPLOY: (gettext_noop("Its arguments did not fit the last worker's code. It waits for a deploy."), ""),
    WaitCause.CONNECTION: (
        gettext_noop("The database refused the handler, or had no connection left. The job is tried again shortly."),
        "pgbroker_doctor",
    ),
    WaitCause.NOT_DUE: (gettext_noop("It is scheduled to start in %(duration)s."), ""),
    WaitCause.RETRY_DELAY: (gettext_noop("Its next attempt is due in %(duration)s."), ""),
    WaitCause.RETRY_SHARE: (
        gettext_noop("Its retry is due. While new jobs are waiting, retries only get a share of the queue."),
        "",
    ),
    WaitCause.SUSPECT: (
        gettext_noop("A worker crashed while it held this job. The job waits until it can run apart from others."),
        "",
    ),
    WaitCause.WORKERS_BUSY: (
        gettext_noop("All workers that can run it are busy. Wait, raise its priority or add a worker."),
        _START_WORKER,
    ),
    WaitCause.ITS_TURN: (
        gettext_noop("A worker is available. The job starts when the jobs ahead of it have started."),
        "",
    ),
}


#: The sentences that differ for a task of Celery's worker.
_CELERY_TEXTS = {
    WaitCause.UNKNOWN_TYPE: gettext_noop(
        "No worker knows this task. Deploy the code that defines it and restart the workers, or check that they import "
        "its module."
    ),
}


def describe_cause(cause: WaitCause, seconds_left: float = 0.0, *, is_celery: bool = False) -> str:
    text = (is_celery and _CELERY_TEXTS.get(cause)) or _TEXTS[cause][0]
    return _(text) % {"duration": describe_seconds(max(seconds_left, 0))}


def needs_worker(cause: WaitCause) -> bool:
    """Return whether the next step is to start a worker."""
    return _TEXTS[cause][1] == _START_WORKER


def find_next_step(cause: WaitCause, queue: str) -> str:
    """Return the arguments of ``manage.py``, without ``--database``, or an empty string."""
    return _TEXTS[cause][1] % {"queue": quote(queue)}
