"""Move arguments that exceed ``PAYLOAD_LIMIT_BYTES`` to ``PAYLOAD_STORAGE``.

A file is written before its job commits, and is named after the job and the transaction. ``PayloadFilePruner`` deletes
it when the transaction is over and the job doesn't exist, which covers both rollbacks and retention.
"""

import json
from collections.abc import Callable, Sequence
from uuid import uuid4

from django.core.files.base import ContentFile

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, TYPES_KEY
from django_pgbroker.operations.pipeline.deduplicate import Stored
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payloads import FILE_NAME, using_storage
from django_pgbroker.runtime.service_calls import call_service
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.payload_files import has_placeholder, name_file, set_file

_PREVIEW_ARGUMENTS = 20
_PREVIEW_CHARACTERS = 200


def store_with_files(
    gateway: CallerGateway, jobs: Sequence[NewJob], store: Callable[[CallerGateway, Sequence[NewJob]], Stored]
) -> Stored:
    """Store jobs with ``store`` and write the files of the oversize ones. If a write fails, no job is stored."""
    placeholders = {index: uuid4().hex for index, job in enumerate(jobs) if _is_oversize(job.arguments)}
    if not placeholders:
        return store(gateway, jobs)
    shortened = list(jobs)
    for index, placeholder in placeholders.items():
        job = jobs[index]
        shortened[index] = job._replace(arguments=_shorten(job.spec.job_type, job.arguments, placeholder))
    with gateway.all_or_nothing(read_committed=True):
        stored = store(gateway, shortened)
        for index, placeholder in placeholders.items():
            job_id = stored.ids[index]
            if not stored.duplicates or has_placeholder(gateway, job_id, placeholder):
                set_file(gateway, job_id, _write_file(gateway, job_id, jobs[index].arguments))
    return stored


def offload(gateway: CallerGateway, job_id: int, job_type: str, text: str) -> str:
    """Return the value for an existing job's ``arguments`` column, and write its file if it needs one."""
    return _shorten(job_type, text, _write_file(gateway, job_id, text)) if _is_oversize(text) else text


def _is_oversize(text: str) -> bool:
    settings = get_settings()
    return settings.payload_storage is not None and len(text.encode()) > settings.payload_limit_bytes


def _write_file(gateway: CallerGateway, job_id: int, text: str) -> str:
    wanted = name_file(gateway, job_id)
    with using_storage() as storage:
        name = call_service("PAYLOAD_STORAGE", lambda: storage.save(wanted, ContentFile(text.encode())))
    if not FILE_NAME.fullmatch(name):
        raise ConfigurationError(f"PAYLOAD_STORAGE renamed a file to {name!r}. Use a storage that keeps file names.")
    return name


def _shorten(job_type: str, text: str, file: str) -> str:
    """Keep the arguments that limits read in SQL, and short ones that identify the job in the admin."""
    arguments = json.loads(text)
    types = arguments.pop(TYPES_KEY, {})
    tokens = arguments.pop(ENCRYPTED_KEY, None)
    known = registry.find(job_type)
    names = {name for limit in (known.limits if known else ()) for name in (*limit.key_arguments, limit.cost_argument)}
    short = [name for name, value in arguments.items() if len(f"{name}{value}") <= _PREVIEW_CHARACTERS]
    names.update(short[:_PREVIEW_ARGUMENTS])
    kept = {name: value for name, value in arguments.items() if name in names}
    if kept_types := {name: each for name, each in types.items() if name in names}:
        kept[TYPES_KEY] = kept_types
    if tokens:
        kept[ENCRYPTED_KEY] = dict.fromkeys(tokens)
    return json.dumps({**kept, FILE_KEY: file}, ensure_ascii=False)
