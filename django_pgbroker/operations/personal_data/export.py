"""Export the data of a tenant or a person as JSON Lines, from one snapshot of each database."""

import json
import math
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from enum import IntEnum
from functools import lru_cache
from typing import Any, TextIO

import psycopg
from django.db import Error

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.personal_data.audit import EXPORT, as_dict
from django_pgbroker.domain.personal_data.tables import FILES, TABLES, Table
from django_pgbroker.domain.schedules.occurrence_states import OccurrenceState
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.models import JobType, Queue, Tenant
from django_pgbroker.operations.enqueue.forwarded_jobs import find_real_type
from django_pgbroker.operations.personal_data.arguments import Problems
from django_pgbroker.operations.personal_data.files import find_files
from django_pgbroker.operations.personal_data.request import Request, open_for_all_tenants, require_autocommit
from django_pgbroker.operations.personal_data.selection import (
    Batch,
    Selection,
    in_batches,
    list_recorded_arguments,
    read_retry,
)
from django_pgbroker.runtime.encryption import redact_arguments
from django_pgbroker.runtime.payload_files import SharedFolder
from django_pgbroker.runtime.schedule_secrets import list_planned_jobs
from django_pgbroker.store.errors import BrokerDatabaseError
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.personal_data import lookup, rows
from django_pgbroker.store.personal_data.rows import Record
from django_pgbroker.store.replicas import StaleReplica, log_skipped_replica, wait_for_replica

#: How long an export waits for the replica to catch up.
REPLICA_WAIT_SECONDS = 10.0

_NAMED: dict[str, Any] = {"tenant": Tenant, "queue": Queue, "job_type": JobType}
_LABELLED: dict[str, tuple[str, type[IntEnum]]] = {
    "job": ("state", JobState),
    "archived_job": ("state", JobState),
    "execution": ("outcome", Outcome),
    "run_group": ("state", GroupState),
    "schedule_run": ("state", OccurrenceState),
}


def export_data(requests: list[Request], out: TextIO, *, reveal: bool) -> dict[str, Any]:
    """Write a line for each row and a last line with the summary, which is also returned."""
    counts: Counter[str] = Counter()
    problems = Problems()
    for request in requests:
        require_autocommit(request.gateway)
        # The audit entry is committed first, so that no data leaves the database without one.
        request.audit(EXPORT, {"revealed": reveal})
        written, found = _write_from_replica(request, out, reveal=reveal) or _write(
            request, request.gateway, out, reveal=reveal
        )
        counts += written
        problems.include(found, request.prefix)
    summary = {"is_complete": not problems.count, "rows": dict(counts)}
    # The problems are not in the file, because they can be about other people's jobs.
    out.write(json.dumps({"summary": summary}) + "\n")
    return summary | problems.as_json()


def _write_from_replica(request: Request, out: TextIO, *, reveal: bool) -> tuple[Counter[str], Problems] | None:
    """Like ``_write()``. Return ``None`` and leave the file as it was if there is no usable replica."""
    alias = get_settings().replica_of(request.gateway.alias)
    if alias is None or not out.seekable():
        return None
    start = out.tell()
    try:
        replica = open_for_all_tenants(alias)
        wait_for_replica(request.gateway, replica, REPLICA_WAIT_SECONDS)
        return _write(request, replica, out, reveal=reveal)
    # A standby also cancels a long transaction that conflicts with replication.
    except (Error, psycopg.Error, BrokerDatabaseError, NotPermitted, StaleReplica) as error:
        log_skipped_replica(alias, error)
        out.seek(start)
        out.truncate()
        return None


def _write(request: Request, source: CallerGateway, out: TextIO, *, reveal: bool) -> tuple[Counter[str], Problems]:
    """Write the rows of one database from one snapshot. Return their numbers by table, and the problems."""
    counts: Counter[str] = Counter()
    origin = {"database": request.gateway.alias} if get_settings().has_several_databases else {}
    folder = SharedFolder(request.gateway)  # A replica would take the primary's files for those of a copy.
    with rows.snapshot(source):
        selection = Selection(replace(request, gateway=source), for_erasure=False)
        for table, row in _Records(selection, folder, reveal=reveal):
            out.write(json.dumps({"table": table, "row": row, **origin}, ensure_ascii=False) + "\n")
            counts[table] += 1
    return counts, selection.reader.problems


def _as_json(value: Any) -> Any:
    """A task can have values and keys that JSON lacks, and text that UTF-8 lacks."""
    match value:
        case dict():
            return {_as_json(str(key)): _as_json(each) for key, each in value.items()}
        case list() | tuple():
            return list(map(_as_json, value))
        case None | int():
            return value
        case float() if math.isfinite(value):
            return value
    return str(value).encode(errors="backslashreplace").decode()


class _Records:
    """Iterates over the table name and the exported form of each selected row."""

    def __init__(self, selection: Selection, folder: SharedFolder, *, reveal: bool) -> None:
        self._folder = folder
        self._selection = selection
        self._gateway = selection.request.gateway
        self._reveal = reveal
        self._find_name = lru_cache(4096)(self._read_name)

    def __iter__(self) -> Iterator[tuple[str, Record]]:
        for table in TABLES.values():
            for batch in self._selection.batches(table) if table.is_exported else ():
                for row in self._read(table, batch):
                    yield table.name, self._add_names(table, row)
        yield from self._read_shared_jobs()
        for file in find_files(self._selection, self._folder):
            if file.job and not file.is_in_use:
                row = {"job_id": file.job_id, "arguments": {FILE_KEY: file.name}}
                yield FILES, self._with_full_arguments(file.name, row, file.job.tenant_id, file.job.job_type)

    def _read_shared_jobs(self) -> Iterator[tuple[str, Record]]:
        """Yield only the calls, because the job's result, errors and log are also about other people."""
        for batch in in_batches(self._selection.shared_jobs.items()):
            for table in map(TABLES.__getitem__, ("job_payload", "archived_job", "job_step")):
                for row in self._read(table, batch):
                    if "calls" in row:
                        yield table.name, {table.key: row[table.key], "calls": row["calls"]}

    def _read(self, table: Table, batch: Batch) -> Iterator[Record]:
        for found in rows.read_batches(self._gateway, table, batch):
            yield from self._convert(table, found, batch)

    def _convert(self, table: Table, found: list[Record], batch: Batch) -> Iterator[Record]:
        ids = [row[table.key] for row in found]
        jobs = lookup.find_jobs(self._gateway, ids) if found and "arguments" in found[0] else {}
        for row in found:
            key = row[table.key]
            if "arguments" in row:
                job_type = find_real_type(self._gateway, key, jobs[key].job_type) if key in jobs else None
                yield self._with_full_arguments(f"job {key}", row, batch[key], job_type)
            elif table.name == "job_step" and self._selection.request.match and (message := read_retry(row)):
                read = self._with_full_arguments(f"job {key}", {"arguments": message}, batch[key], None)
                result = read.pop("arguments")
                yield row | read | {"result": result}
            elif table.name == "audit_entry":
                yield self._restrict_entry(row)
            elif table.name == "limit_key":
                # The other columns are about all jobs that share the key.
                yield {"limit_id": row["limit_id"], "key": row["key"]}
            else:
                for plan in list_planned_jobs(row.get("definition")):
                    if self._selection.reader.is_match(f"schedule {key}", plan["arguments"], batch[key]):
                        plan.update(self._with_full_arguments(f"schedule {key}", plan, batch[key], plan["job"]))
                    else:
                        plan["arguments"] = None
                yield row

    def _with_full_arguments(self, name: str, row: Record, tenant_id: int, job_type: str | None) -> Record:
        """Return a copy with the complete arguments, so that only one payload file is in memory at a time."""
        read = self._selection.reader.read(name, row["arguments"], tenant_id, job_type, reveal=self._reveal)
        return row | read | ({"calls": _as_json(read["calls"])} if "calls" in read else {})

    def _restrict_entry(self, entry: Record) -> Record:
        """Return an audit entry without the parts that can be about other people's jobs."""
        ids = as_dict(entry["target"]).get("jobs", ())
        own = [job_id for job_id in ids if job_id in self._selection.jobs]
        match = self._selection.request.match
        is_tenants_own = not match and entry["tenant_id"]
        if len(ids) > 1 and len(own) < len(ids) and not is_tenants_own:
            return entry | {"target": {"jobs": own}, "count": len(own), "reason": None, "before": None, "after": None}
        for part in list_recorded_arguments(entry):
            reader = self._selection.reader
            if reader.has_other_person(part["arguments"]) or not (own or reader.has_value(part["arguments"])):
                part["arguments"] = None
            elif not self._reveal:
                job_types = (job.job_type for job in lookup.find_jobs(self._gateway, ids).values())
                part["arguments"] = redact_arguments(part["arguments"], next(job_types, part.get("job")))
        return entry

    def _add_names(self, table: Table, row: Record) -> Record:
        for kind in _NAMED:
            if row_id := row.pop(f"{kind}_id", None):
                row[kind] = self._find_name(kind, row_id)
        if table.name in _LABELLED:
            column, labels = _LABELLED[table.name]
            row[column] = labels(row[column]).name.lower()
        return row

    def _read_name(self, kind: str, row_id: int) -> Any:
        return _NAMED[kind].objects.using(self._gateway.alias).filter(pk=row_id).values_list("name", flat=True).first()
