"""Keep Celery's results true when an operator redrives tasks."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from celery.states import READY_STATES
from celery.utils.time import maybe_iso8601, maybe_make_aware
from django.db import Error, transaction
from django.db.models import F
from django.utils.module_loading import import_string

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.job_types import TaskJobType
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.reporting import find_message, make_request, read_context
from django_pgbroker.contrib.celery.revocations import list_keys
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.registry import registry
from django_pgbroker.store.job_locks import LockedJob
from django_pgbroker.store.revocations import find_revocations, has_revocation
from django_pgbroker.tenancy import Scoped, scope_of_job


def find_revoked(jobs: Sequence[LockedJob], using: str) -> dict[int, str]:
    """Return a reason for each task that a worker would cancel again. Celery's workers remember revocations too."""
    settings, reasons = get_settings(), {}
    tasks = _pick_tasks(jobs)
    for tenant in {job.tenant for job in tasks}:
        gateway, owner = open_caller_gateway(settings.database), tenant if settings.tenancy else DEFAULT_TENANT
        with Scoped(scope_of_job(tenant)):
            has_revocations = bool(find_revocations(gateway, owner, 1))
            for job in tasks:
                if job.tenant != tenant or (message := _try_find_message(job.id, using)) is None:
                    continue
                with suppress(InvalidPayload, AttributeError, LookupError, TypeError, ValueError):
                    if has_revocations and has_revocation(gateway, owner, list_keys(message)):
                        reasons[job.id] = "its Celery task is revoked, clone it instead"
                    elif _has_expired(message):
                        reasons[job.id] = "its Celery task has expired, clone it instead"
    return reasons


def _try_find_message(job_id: int, using: str) -> TaskMessage | None:
    """The worker reports a bad message, or a storage that is down."""
    try:
        return find_message(job_id, using)
    except Error:
        raise
    except Exception:
        return None


def _has_expired(message: TaskMessage) -> bool:
    """Read the header as Celery's ``Request`` does, without decoding the body."""
    expires = maybe_iso8601(message.headers.get("expires"))
    return expires is not None and maybe_make_aware(expires, get_app().conf.timezone) < datetime.now(UTC)


def forget_results(jobs: Sequence[LockedJob], using: str) -> None:
    """Make tasks and the rest of their chains ``PENDING`` again. After the commit, this could delete a new result."""
    broken: set[int] = set()
    for job in _pick_tasks(jobs):
        backend = None
        try:
            with Scoped(scope_of_job(job.tenant)), transaction.atomic(using):
                if (message := find_message(job.id, using)) is None:
                    continue
                request = make_request(message)
                later = _list_options(read_context(request).get("chain") or ())
                steps = [{"task_id": request.id, "group_id": request.group}, *later]
                # A backend that is down would delay each job of the batch.
                if id(request.task.backend) not in broken:
                    backend = request.task.backend
                    for step in steps:
                        _rejoin_chord(backend, step["task_id"], step.get("group_id"))
                        backend.forget(step["task_id"])
        except NotImplementedError:  # There is no result backend.
            broken.add(id(backend))
        except Exception as error:  # The task still runs, and then replaces its result.
            broken.add(id(backend))
            telemetry.error(
                "celery.result_not_stored",
                f"The job was redriven, but its task's old result could not be deleted. Error: {error!r}",
                about=JobIdentity(job.id, job.job_type, job.queue, job.tenant, None, None, None),
            )


def _rejoin_chord(backend: Any, task_id: str, group_id: str | None) -> None:
    """``django-db`` would count a member twice, so the chord would stop waiting too early and never get a result.

    If the member is a chain, its last step has the group, and is counted when any step fails.
    """
    is_django_db = any(each.__module__ == "django_celery_results.backends.database" for each in type(backend).__mro__)
    if is_django_db and group_id and backend.get_task_meta(task_id, cache=False)["status"] in READY_STATES:
        counters = import_string("django_celery_results.models.ChordCounter").objects.filter(group_id=group_id)
        counters.update(count=F("count") + 1)


def _pick_tasks(jobs: Iterable[LockedJob]) -> list[LockedJob]:
    """A task's type may be unknown here."""
    return [job for job in jobs if isinstance(registry.find(job.job_type), TaskJobType | None)]


def _list_options(signatures: Any) -> Iterator[dict[str, Any]]:
    """Yield the options of the later steps that have an ID. Celery marks them as failed with the task."""
    for each in [signatures] if isinstance(signatures, dict) else signatures:
        if each.get("options", {}).get("task_id"):
            yield each["options"]
        for part in ("tasks", "header", "body") if each.get("subtask_type") else ():
            yield from _list_options(each["kwargs"].get(part) or ())
