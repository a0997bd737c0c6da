"""Move large arguments to ``PAYLOAD_STORAGE``.

A file is written before its job commits, and is named after the job and the transaction. ``PayloadFilePruner`` deletes
it when the transaction is over and the job doesn't exist, which covers both rollbacks and retention.
"""

import json
from collections.abc import Sequence
from typing import NamedTuple
from uuid import uuid4

from django.core.files.base import ContentFile

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, TYPES_KEY
from django_pgbroker.domain.typed.serialization import without_order
from django_pgbroker.operations.enqueue.deduplicate import Stored
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payloads import FILE_NAME, find_small_limit, using_storage
from django_pgbroker.runtime.service_calls import call_service
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.payloads import has_placeholder, name_file, set_file

_PREVIEW_ARGUMENTS = 20
_PREVIEW_CHARACTERS = 200


class PendingFile(NamedTuple):
    """The arguments of the job at ``position``, whose row has a placeholder until the file is written."""

    position: int
    placeholder: str
    arguments: str


def replace_oversize(jobs: Sequence[NewJob]) -> tuple[Sequence[NewJob], list[PendingFile]]:
    """Return the jobs with placeholders for oversize arguments, and the files to write once the jobs have IDs."""
    files = [PendingFile(i, uuid4().hex, job.arguments) for i, job in enumerate(jobs) if _is_oversize(job.arguments)]
    shortened = list(jobs)
    for position, placeholder, arguments in files:
        job = jobs[position]
        shortened[position] = job._replace(arguments=_shorten(job.spec.job_type, arguments, placeholder))
    return shortened, files


def write_files(gateway: CallerGateway, files: Sequence[PendingFile], stored: Stored) -> None:
    """Write the files, except those of ignored duplicates. Call it in the transaction that stored the jobs."""
    for position, placeholder, arguments in files:
        job_id = stored.ids[position]
        if not stored.duplicates or has_placeholder(gateway, job_id, placeholder):
            set_file(gateway, job_id, _write_file(gateway, job_id, arguments))


def offload(gateway: CallerGateway, job_id: int, job_type: str, text: str) -> str:
    """Return the value for an existing job's ``arguments`` column, and write its file if it needs one."""
    return _shorten(job_type, text, _write_file(gateway, job_id, text)) if _is_oversize(text) else text


def _is_oversize(text: str) -> bool:
    settings = get_settings()
    return settings.payload_storage is not None and len(text.encode()) > find_small_limit(settings)


def _write_file(gateway: CallerGateway, job_id: int, text: str) -> str:
    wanted = name_file(gateway, job_id)
    with using_storage() as storage:
        name = call_service("PAYLOAD_STORAGE", lambda: storage.save(wanted, ContentFile(text.encode())))
    if not FILE_NAME.fullmatch(name):
        raise ConfigurationError(f"PAYLOAD_STORAGE renamed a file to {name!r}. Use a storage that keeps file names.")
    return name


def _shorten(job_type: str, text: str, file: str) -> str:
    """Keep the arguments that limits read in SQL, and short ones that identify the job in the admin."""
    arguments = without_order(json.loads(text))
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
