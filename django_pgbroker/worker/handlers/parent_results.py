"""What the jobs that a job waited for answered, and the signals: ``ctx.results`` and ``ctx.signals``."""

import json
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from django_pgbroker.domain.workflows.parent_results import MOST_RESULTS, ParentResults, collect_results
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.parent_results import find_parent_results
from django_pgbroker.store.workflows.signals import find_signals_of_job


def read_parent_results(database: str, job_id: int) -> ParentResults:
    """What the parents of a job answered.

    Args:
        database: alias that holds the jobs; read on Django's connection of this thread.
        job_id: the job that waited for them.

    Raises:
        TooManyResults: there are more than ``MOST_RESULTS``.
        ResultNotStored: a parent completed, but its result could not be stored, or is no longer in the history.
        django.db.DatabaseError: they cannot be read.
    """
    found = find_parent_results(CallerGateway(database), MOST_RESULTS + 1, job_id=job_id)
    return collect_results(found, MOST_RESULTS, f"Job {job_id} waited for")


def read_signals(database: str, job_id: int) -> Mapping[str, Any]:
    """The payloads of the signals that a job waited for and that were sent, by their names.

    Args:
        database: alias that holds the jobs; read on Django's connection of this thread.
        job_id: the job that waited for them.

    Raises:
        django.db.DatabaseError: they cannot be read.
    """
    sent = find_signals_of_job(CallerGateway(database), job_id)
    return MappingProxyType({each.name: None if each.payload is None else json.loads(each.payload) for each in sent})
