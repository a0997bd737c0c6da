"""Insert jobs on the caller's Django connection."""

import json
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta
from functools import lru_cache

from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)

_encoder = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=datetime.isoformat)


def insert_jobs(gateway: CallerGateway | Gateway, jobs: Sequence[NewJob]) -> list[int]:
    """Insert jobs with one statement and return their IDs, which ascend in the order given.

    If any queue, job type or tenant does not exist, nothing is inserted and the list is empty.
    """
    if len(jobs) == 1:
        [job] = jobs
        params: Params = {"spec": write_spec(job.spec), "arguments": job.arguments, "headers": job.headers}
        [(job_id,)] = gateway.fetch_guarded("insert_job", params)
        return [] if job_id is None else [job_id]
    [(ids,)] = gateway.fetch_guarded("insert_jobs", write_batch(jobs))
    return list(ids)


def write_batch(jobs: Sequence[NewJob]) -> dict[str, object]:
    """Return the parameters that describe several jobs. Equal options are written once."""
    numbers: dict[JobSpec, int] = {}
    return {
        "spec_numbers": array_of_integers([numbers.setdefault(job.spec, len(numbers) + 1) for job in jobs]),
        "spec_count": len(numbers),
        "specs": _json_array(map(write_spec, numbers)),
        "arguments": _json_array([job.arguments for job in jobs]),
        "headers": _json_array([job.headers or "null" for job in jobs]),
    }


def insert_tagged_job(gateway: CallerGateway, job: NewJob) -> tuple[int, datetime] | None:
    """Insert a job and any tags with one statement, and return its ID and creation time.

    Returns ``None`` if the queue, job type or tenant does not exist.
    """
    params = {
        "spec": write_spec(job.spec), "arguments": job.arguments, "headers": job.headers,
        "tags": array_of_texts(job.tags),
    }  # fmt: skip
    [([job_id, microseconds],)] = gateway.fetch_guarded("insert_tagged_job", params)
    return None if job_id is None else (job_id, _EPOCH + timedelta(microseconds=microseconds))


def _json_array(items: Iterable[str]) -> str:
    return f"[{','.join(items)}]"


@lru_cache(maxsize=256)
def write_spec(spec: JobSpec) -> str:
    """Return the JSON text of a ``pgbroker.job_spec``."""
    values = spec._asdict()
    values["start_in"], values["start_at"] = values.pop("available")
    values["expire_in"], values["expire_at"] = values.pop("expires")
    values["finish_in"], values["finish_at"] = values.pop("deadline")
    return write_json({name: value for name, value in values.items() if value is not None})


def write_json(value: object) -> str:
    """Return rows as JSON text for ``jsonb_to_recordset()``."""
    return _encoder.encode(value)
