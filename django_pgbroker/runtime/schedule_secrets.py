"""Encrypt, decrypt and redact the hidden arguments in a schedule definition.

The functions take parsed JSON and never change it in place.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from django_pgbroker.domain.errors import EncryptionKeyUnavailable
from django_pgbroker.domain.payload import RESERVED_KEYS
from django_pgbroker.domain.schedules.spec import upgrade_stored
from django_pgbroker.domain.sensitive import StoredArguments, list_sensitive
from django_pgbroker.domain.typed.serialization import encode, list_ordered, split_types, with_order, without_order
from django_pgbroker.registry import registry
from django_pgbroker.runtime.encryption import decrypt_arguments, encrypt_arguments, find_sensitive, redact_arguments
from django_pgbroker.runtime.hidden_arguments import keep_hidden

type Path = tuple[str, ...]


def encrypt_definition(definition: Any, tenant: str, *, rotate: bool = False) -> Any:
    def encrypt(_: Path, job: str, stored: Any) -> Any:
        encrypted = encrypt_arguments(_convert(job, stored), find_sensitive(job), tenant, rotate=rotate)
        return _order_like(stored, job, encrypted)

    return _change(definition, encrypt)


def _order_like(stored: Any, job: str, changed: Any) -> Any:
    """Return ``changed`` with the order that ``stored`` gives the handler's ``**kwargs``.

    The other arguments are sorted, so that equal definitions get the same record, whether they were encrypted or not.
    """
    if (job_type := registry.find(job)) is None:
        return with_order(changed, list_ordered(stored))
    if not job_type.signature.accepts_kwargs:
        return with_order(changed)
    changed, hidden = without_order(changed), {*list_sensitive(stored, job_type.sensitive), *RESERVED_KEYS}
    keywords = [name for name in job_type.signature.list_extra(without_order(stored)) if name not in hidden]
    return with_order({name: changed[name] for name in (*sorted(changed.keys() - keywords), *keywords)}, keywords)


def _convert(job: str, stored: Any) -> Any:
    """Give sensitive arguments their annotated types now, because the scheduler passes them on encrypted."""
    if (job_type := registry.find(job)) is None or not job_type.sensitive:
        return stored
    parts = StoredArguments.split(stored)
    for name in (parts.values.keys() & job_type.sensitive) - parts.types.keys():
        if (value := job_type.convert(name, parts.values[name], strict=False)) is not parts.values[name]:
            parts.put(name, *split_types(json.loads(encode(value, name))))
    return parts.join()


def decrypt_definition(definition: Any, tenant: str) -> Any:
    return _change(definition, lambda _, job, stored: _order_like(stored, job, decrypt_arguments(stored, tenant)))


def redact_definition(definition: Any) -> Any:
    return _change(definition, lambda _, job, stored: redact_arguments(stored, job))


def keep_definition_secrets(definition: Any, former: Any) -> Any:
    """Replace each ``REDACTED`` with the former value, if the job has the same position and job type."""
    plans = dict(_list_plans(former))

    def keep(path: Path, job: str, stored: Any) -> Any:
        if path not in plans or registry.find(plans[path]["job"]) is not registry.find(job):
            return stored
        return keep_hidden(stored, plans[path]["arguments"], find_sensitive(job))

    return _change(definition, keep)


def is_same_definition(stored: Any, wanted: Any, tenant: str) -> bool:
    """Compare by plain text, because each encryption gives a new token. ``stored`` must also be fully encrypted."""
    stored = upgrade_stored(stored)
    with suppress(EncryptionKeyUnavailable):
        return bool(
            stored == encrypt_definition(stored, tenant)
            and (stored == wanted or decrypt_definition(stored, tenant) == decrypt_definition(wanted, tenant))
        )
    return False


def list_planned_jobs(definition: Any) -> list[dict[str, Any]]:
    """Return the parts that have ``job`` and ``arguments``. These are not copies."""
    return [plan for _, plan in _list_plans(definition)]


def _list_plans(node: Any, path: Path = ()) -> Iterator[tuple[Path, dict[str, Any]]]:
    """Yield each job that has arguments. The deepest is at ``run_group.jobs.<name>``."""
    if not isinstance(node, dict) or len(path) > 3:
        return
    if isinstance(node.get("job"), str) and isinstance(node.get("arguments"), dict):
        yield path, node
    else:
        for key, each in node.items():
            yield from _list_plans(each, (*path, key))


def _change(definition: Any, change: Callable[[Path, str, Any], Any]) -> Any:
    for path, plan in list(_list_plans(definition)):
        definition = _replace_at(definition, (*path, "arguments"), change(path, plan["job"], plan["arguments"]))
    return definition


def _replace_at(node: Any, path: Path, value: Any) -> Any:
    return {**node, path[0]: _replace_at(node[path[0]], path[1:], value)} if path else value
