"""Load ``ctx.results`` and ``ctx.signals`` on the handler's own Django connection."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from django_pgbroker.domain.typed.serialization import decode_separately
from django_pgbroker.domain.workflows.parent_results import MAX_RESULTS, ParentResults, collect_results
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.session_limits import without_job_timeout
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import find_parent_results
from django_pgbroker.store.workflows.signals import SentSignal, find_signals_of_job


def read_parent_results(database: str, job_id: int) -> ParentResults:
    """Return the results of a job's dependencies. Raises ``TooManyResults`` or ``ResultNotStored``."""
    with without_job_timeout(gateway := CallerGateway(database)):
        found = find_parent_results(gateway, MAX_RESULTS + 1, job_id=job_id)
    return collect_results(found, MAX_RESULTS, f"Job {job_id} waited for", registry.load_result)


def read_signals(database: str, job_id: int) -> Mapping[str, Any]:
    """Return the payloads of the signals that a job waited for, by name."""
    with without_job_timeout(gateway := CallerGateway(database)):
        sent = find_signals_of_job(gateway, job_id)
    return MappingProxyType({each.name: _load_payload(each) for each in sent})


def _load_payload(signal: SentSignal) -> Any:
    return decode_separately(signal.payload or "null", signal.types, f"signals[{signal.name!r}]", registry.classes)
