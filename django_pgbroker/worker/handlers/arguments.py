"""Load a job's arguments for its handler or a hook."""

from typing import Any

from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.payload import FILE_KEY, TYPES_KEY
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import watch_arguments, watch_text
from django_pgbroker.runtime.payloads import load_arguments, read_payload


def load_watched(job_type: JobType, text: str, version: int | None, tenant: str) -> dict[str, Any]:
    """Like ``load_arguments()``, but add the secrets that ``text`` doesn't show to the active ones."""
    if FILE_KEY in text and not forwarding_target(job_type.name):
        watch_text(text := read_payload(text), job_type.sensitive)
    arguments = load_arguments(job_type, text, version, tenant)
    if job_type.upcasters or TYPES_KEY in text:
        watch_arguments(arguments)
    return arguments
