"""Tell the SQL function ``pgbroker.enqueue`` about the quotas and the job options that apply at enqueue time.

The rules of a job type are a JSON object with these optional keys:

- ``sequence``: the pattern and the arguments of the sequence key.
- ``quota_owner``: the project whose quotas apply.
- ``sensitive``: the arguments that Python would encrypt.
- ``skipped``: the options that SQL can't apply. Unique and debounce keys are BLAKE2 hashes, which PostgreSQL lacks.
"""

from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.limits.quotas import list_quotas
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.domain.typed.identity import allows_scalar
from django_pgbroker.registry import JobType, registry
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import store_enqueue_rules


def sync_enqueue_rules(gateway: CallerGateway) -> None:
    """Make the stored quotas and the rules of the registered job types match the code."""
    settings = get_settings()
    quotas = list(list_quotas(settings.queues or {}, settings.tenants))
    quota_owner = settings.schedule_owner if quotas else None
    rules = {name: _describe(job_type, quota_owner) for job_type in registry.all() for name in job_type.names}
    store_enqueue_rules(gateway, settings.schedule_owner, quotas, rules)


def _describe(job_type: JobType, quota_owner: str | None) -> dict[str, Any] | None:
    rules = {
        "sequence": job_type.sequence and _describe_sequence(job_type, job_type.sequence),
        "quota_owner": None if job_type.name in INTERNAL_JOB_TYPES else quota_owner,
        "sensitive": sorted(job_type.sensitive),
        "skipped": [option for option in ("unique", "debounce", "tags") if getattr(job_type, option)],
    }
    return {key: value for key, value in rules.items() if value} or None


def _describe_sequence(job_type: JobType, template: KeyTemplate) -> dict[str, Any]:
    signature, hints = job_type.signature, job_type.types.argument_hints
    required = {*signature.names} - signature.optional_names
    parts = [
        {
            "name": name,
            "default": None if name in required else KeyTemplate("", "%s", (name,)).render({}, signature),
            "is_text": not allows_scalar(hints.get(name, hints.get("**", Any))),
        }
        for name in template.names
    ]
    # The arguments of another version may have other names or values.
    return {"pattern": template.pattern, "parts": parts, "version": job_type.version if job_type.upcasters else None}
