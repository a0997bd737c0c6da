"""List the live or finished jobs that match a filter, one page at a time."""

from dataclasses import replace
from typing import Any, cast

from django.db.models import Model, QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import InvalidOption, PgbrokerError, UnknownJobType, UnknownQueue
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import read_fingerprint
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobType, Queue, Tenant
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.left import Left
from django_pgbroker.models.querysets import ArchivedJobQuerySet, in_group
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.workflows.group_lookup import resolve_group

#: The number of characters of an error message that a list reads.
_ERROR_START = 200

_ERROR_FILTERS = ("error", "error_class", "fingerprint", "finished_after", "finished_before")

#: For each filter by name: the attribute, the model, and the exception and noun for an unknown name.
_NAMES: tuple[tuple[str, type[Model], type[PgbrokerError], str], ...] = (
    ("queue", Queue, UnknownQueue, "queue"),
    ("job_type", JobType, UnknownJobType, "job type"),
    ("tenant", Tenant, InvalidOption, "tenant"),
)


def list_jobs(
    chosen: JobFilter,
    *,
    is_finished: bool = False,
    before: int | None = None,
    limit: int = 100,
    group: int | str | None = None,
    using: str | None = None,
) -> Page:
    """Return one page of ``Job`` or ``ArchivedJob`` rows without their payloads, newest first.

    Archived jobs have the start of their error message as ``error_start``. A page scans a bounded number of rows, so it
    can be short even if more jobs match.

    Args:
        is_finished: Whether to list finished instead of live jobs if the filter has no states.
        before: The ``next_before`` of the previous page.
        group: The ID or name of a run group, to list only its members.

    Raises:
        InvalidOption: The filter mixes live and finished states, or has a condition for finished jobs only.
        GroupNotFound, UnknownQueue, UnknownJobType: The name does not exist in this database.
    """
    database = using or current_database()
    if chosen.fingerprint is not None:
        chosen = replace(chosen, states=(JobState.DEAD.label,))
    states = chosen.chosen_states
    finished = {state for state in states if state.is_finished}
    if finished and finished != states:
        raise InvalidOption("Finished and unfinished jobs cannot be listed together. Choose states of one kind.")
    if not (finished or (is_finished and not states)):
        return _list_live(chosen, database, before, limit, group)
    everything: QuerySet[Any, Any]
    if finished == {JobState.DEAD}:
        everything = DeadLetter.objects.using(database)
    else:
        everything = ArchivedJob.objects.using(database)
    wanted = everything.select_related("queue", "job_type", "tenant")
    wanted = wanted.annotate(read_at=Clock(), error_start=Left("error_message", _ERROR_START))
    wanted = wanted.defer("arguments", "headers", "result", "error_message", "progress")
    if finished and finished != {JobState.DEAD}:
        wanted = wanted.filter(state__in=finished)
    is_served = finished <= {JobState.DEAD} and not _is_narrow(chosen)
    narrowed = _narrow(wanted, chosen, database)
    if group is not None:
        return _read_members(everything, narrowed, chosen, (group, database), before, limit)
    if chosen.fingerprint is not None and is_served:
        of_error = cast("ArchivedJobQuerySet", wanted).died_of(read_fingerprint(chosen.fingerprint))
        return read_page(
            everything, of_error, before=before, limit=limit, is_served=True, order=("-fingerprint", "-pk")
        )
    return read_page(everything, narrowed, before=before, limit=limit, is_served=is_served)


def _read_members(  # noqa: PLR0917
    everything: QuerySet[Any, Any],
    wanted: QuerySet[Any, Any],
    chosen: JobFilter,
    place: tuple[int | str, str],
    before: int | None,
    limit: int,
) -> Page:
    """List the members of a run group through its index, and apply the other conditions to those rows."""
    meant, database = place
    found = resolve_group(open_caller_gateway(database), meant, chosen.tenant)
    return read_page(
        in_group(everything, found.id),
        in_group(wanted, found.id),
        before=before,
        limit=limit,
        is_served=chosen == JobFilter(),
        order=("-run_group_id", "-pk"),
    )


def _list_live(chosen: JobFilter, database: str, before: int | None, limit: int, group: int | str | None) -> Page:
    for name in _ERROR_FILTERS:
        if getattr(chosen, name) is not None:
            raise InvalidOption(f"{name} only applies to finished jobs. Choose a finished state, such as 'dead'.")
    everything = Job.objects.using(database)
    wanted = everything.with_names().prefetch_related("worker").annotate(read_at=Clock())
    states = chosen.chosen_states
    if states:
        wanted = wanted.filter(state__in=states) if len(states) > 1 else wanted.filter(state=min(states))
    if group is not None:
        narrowed = _narrow(wanted, chosen, database)
        return _read_members(everything, narrowed, chosen, (group, database), before, limit)
    # Running jobs are few and have their own index.
    is_served = states == {JobState.RUNNING} or not (states or _is_narrow(chosen))
    return read_page(everything, _narrow(wanted, chosen, database), before=before, limit=limit, is_served=is_served)


def _is_narrow(chosen: JobFilter) -> bool:
    """Return whether the filter has a condition that no index covers."""
    return replace(chosen, states=(), fingerprint=None) != JobFilter()


def _narrow(wanted: QuerySet[Any, Any], chosen: JobFilter, database: str) -> QuerySet[Any, Any]:
    for attribute, model, error, words in _NAMES:
        name = getattr(chosen, attribute)
        if name is not None:
            wanted = wanted.filter(**{f"{attribute}_id": _find_name(model, name, error, words, database)})
    given = {
        "created_at__gte": chosen.created_after,
        "created_at__lt": chosen.created_before,
        "finished_at__gte": chosen.finished_after,
        "finished_at__lt": chosen.finished_before,
        "error_class": chosen.error_class,
        "error_message__icontains": chosen.error,
        "fingerprint": None if chosen.fingerprint is None else read_fingerprint(chosen.fingerprint),
    }
    return wanted.filter(**{name: value for name, value in given.items() if value is not None})


def _find_name(model: type[Model], name: str, error: type[PgbrokerError], words: str, database: str) -> int:
    names = model._default_manager.using(database)
    found: int | None = names.filter(name=name).values_list("pk", flat=True).first()
    if found is None:
        raise error(f"Unknown {words} {name!r}. {suggest(name, names.values_list('name', flat=True))}".rstrip())
    return found
