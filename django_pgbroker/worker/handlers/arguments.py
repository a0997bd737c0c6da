"""Load a job's arguments for its handler or a hook."""

from typing import Any

from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.payload import FILE_KEY, TYPES_KEY
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import watch_arguments, watch_text
from django_pgbroker.runtime.payloads import load_arguments, read_payload
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.deduplication import find_stored_calls


def load_watched(job_type: JobType, text: str, version: int | None, tenant: str) -> dict[str, Any]:
    """Like ``load_arguments()``, but add the secrets that ``text`` doesn't show to the active ones."""
    if FILE_KEY in text and not forwarding_target(job_type.name):
        watch_text(text := read_payload(text), job_type.sensitive)
    arguments = load_arguments(job_type, text, version, tenant)
    if job_type.upcasters or TYPES_KEY in text:
        watch_arguments(arguments)
    return arguments


def reload_watched(job_type: JobType, job_id: int, tenant: str, database: str) -> dict[str, Any]:
    """Like ``load_watched()``, but read the arguments of a live or archived job on this thread's connection."""
    call = find_stored_calls(CallerGateway(database), [job_id])[job_id]
    watch_text(call.arguments, job_type.sensitive)
    return load_watched(job_type, call.arguments, call.version, tenant)
