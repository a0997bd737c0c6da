"""Tell the SQL function ``pgbroker.enqueue`` about the quotas, job options and limits that apply at enqueue time.

The rules of a job type are a JSON object with these optional keys:

- ``sequence``: the pattern and the arguments of the sequence key.
- ``quota_owner``: the project whose quotas apply.
- ``sensitive``: the arguments that Python would encrypt.
- ``skipped``: the options that SQL refuses. Unique and debounce keys are BLAKE2 hashes, which PostgreSQL lacks.

Its defaults are a second object, with the values of the omitted parameters, the limits, and these optional keys:

- ``tenant_queues``: the tenants' own queues. Every tenant can read the row, so the keys are hashes of their names.
- ``other_databases``: the aliases of those default queues that are in another database.
- ``headers`` and ``tags``: those of every job.
"""

from hashlib import sha256
from typing import Any

from django_pgbroker.conf import Settings, get_settings
from django_pgbroker.domain.internal_headers import STRICT_HEADER
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.limits.quotas import list_quotas
from django_pgbroker.domain.limits.tenant_settings import EVERY_TENANT
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES, OUTBOX_QUEUE, is_delivery
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES
from django_pgbroker.domain.typed.identity import allows_scalar
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.job_defaults import (
    default_max_attempts,
    default_priority,
    default_queue,
    default_timeout,
    longest_timeout,
)
from django_pgbroker.runtime.payloads import find_size_limit, find_small_limit
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import store_enqueue_rules


def sync_enqueue_rules(gateway: CallerGateway) -> None:
    """Make the stored quotas, and the rules and defaults of the registered job types, match the code."""
    settings = get_settings()
    quotas = list(list_quotas(settings.queues or {}, settings.tenants))
    quota_owner = settings.schedule_owner if quotas else None
    rules = {name: _describe(job_type, quota_owner) for job_type in registry.all() for name in job_type.names}
    defaults = {name: _list_defaults(registry.get(name), settings, gateway.alias) for name in rules}
    store_enqueue_rules(gateway, settings.schedule_owner, quotas, rules, defaults)


def _list_defaults(job_type: JobType, settings: Settings, alias: str) -> dict[str, Any]:
    queue = settings.tenant(EVERY_TENANT).queue or default_queue(job_type, settings)
    own = {name: each.queue for name, each in settings.tenants.items() if each.queue and name != EVERY_TENANT}
    if is_delivery(job_type.name):
        queue, own = OUTBOX_QUEUE, {}
    databases = {each: settings.database_of(each, alias) for each in (queue, *own.values())}
    priority = default_priority(job_type, settings)
    optional = {
        "tenant_queues": {sha256(name.encode()).hexdigest()[:16]: each for name, each in own.items()},
        # Migrations can use a separate alias, whose database the settings don't name.
        "other_databases": alias in settings.databases and {k: v for k, v in databases.items() if v != alias},
        "headers": job_type.has_strict_priority and {STRICT_HEADER: 1},
        "tags": sorted(set(job_type.tags)),
    }
    return {
        "queue": queue,
        "priority": settings.priority_levels.get(priority) if isinstance(priority, str) else priority,
        "max_attempts": default_max_attempts(job_type, settings),
        "timeout_seconds": default_timeout(job_type, settings),
        # SQL isn't deployed with the code. A call that names no version was written before the first upcaster.
        "version": 1 if job_type.upcasters else job_type.version,
        "longest_timeout": longest_timeout(job_type),
        # SQL can't write to PAYLOAD_STORAGE, so the arguments must fit in the row.
        "max_bytes": max(min(find_size_limit(settings), DEFAULT_LIMIT_BYTES), job_type.payload_limit_bytes),
        "max_header_bytes": find_small_limit(settings),
    } | {key: value for key, value in optional.items() if value}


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
