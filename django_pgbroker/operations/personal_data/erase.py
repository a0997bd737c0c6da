"""Erase the data of a tenant or a person in short transactions, in one or more databases.

No progress is stored. A row is only deleted after everything that is found through it, so running the same request
again finishes an interrupted erasure. Files come last, because a file without a job needs no match to be deleted.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from typing import Any

from django.db import OperationalError

from django_pgbroker.domain.actions import CANCEL_JOB
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.domain.personal_data.audit import ERASE, scrub_entry
from django_pgbroker.domain.personal_data.match import ERASED
from django_pgbroker.domain.personal_data.row_owners import Owners
from django_pgbroker.domain.personal_data.tables import FILES, TABLES, Link, Table
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.actions.job_batch import JobChange
from django_pgbroker.operations.personal_data.arguments import Problems
from django_pgbroker.operations.personal_data.files import check_files, find_deletable_files
from django_pgbroker.operations.personal_data.request import Request, RequestReader, find_tenant_id, require_autocommit
from django_pgbroker.operations.personal_data.selection import UNKNOWN_TENANT, Batch, Selection
from django_pgbroker.runtime.payloads import delete_file
from django_pgbroker.store import job_changes
from django_pgbroker.store.errors import is_lock_timeout, is_transient
from django_pgbroker.store.failures.error_groups import aggregate_error_deltas
from django_pgbroker.store.job_locks import find_existing
from django_pgbroker.store.personal_data import lookup, rows, scrubbing
from django_pgbroker.store.personal_data.holds import Hold, find_holds, lock_holds
from django_pgbroker.store.workflows.dependents import process_dependency_updates_of

type Counts = Mapping[str, int]

#: Each pass checks the one before it, and erases the data that was written in the meantime.
_PASSES = 4
_ATTEMPTS = 5
_LOCK_TIMEOUT_MILLISECONDS = 3_000

_REMOVED_BY_CANCEL = ("job", "job_payload", "job_progress", "job_step")
_PENDING_UPDATES = Table("parent_ending", Link.JOB, "job_id")


@dataclass
class ErasureReport:
    """The number of deleted or scrubbed rows by table, and the data that could not be erased."""

    rows: Counter[str] = field(default_factory=Counter)
    remaining_jobs: int = 0
    held_tenants: set[str] = field(default_factory=set)
    problems: Problems = field(default_factory=Problems)

    @property
    def is_complete(self) -> bool:
        return not (self.remaining_jobs or self.held_tenants or self.problems.count)

    def as_json(self) -> dict[str, Any]:
        return {
            "is_complete": self.is_complete,
            "rows": {name: self.rows[name] for name in (*TABLES, FILES) if self.rows[name]},
            "remaining_jobs": self.remaining_jobs,
            "held_tenants": sorted(self.held_tenants),
            **self.problems.as_json(),
        }


def require_erasure_access(request: Request) -> None:
    require_autocommit(request.gateway)
    access = lookup.inspect_access(request.gateway)
    if not access.is_owner:
        raise NotPermitted(
            f"Erasure changes the audit log, which the database role {access.role!r} cannot do. Run it with the "
            f"login that runs migrations, which must be a member of {access.owner}."
        )


class Erasure:
    """One erasure. Call either ``preview()`` or ``run()``, once."""

    def __init__(self, request: Request, other_holds: Iterable[Hold] = ()) -> None:
        self._request = request
        self._gateway = request.gateway
        self._report = ErasureReport()
        self._cancelled = Owners()
        require_erasure_access(request)
        # A hold that is released meanwhile still counts, or a job would be deleted after its other rows were skipped.
        self._holds = {hold.tenant_id: hold for hold in (*other_holds, *find_holds(self._gateway))}

    def preview(self) -> ErasureReport:
        """Count the rows without changing or locking any."""
        if self._is_held(self._request.tenant_id):
            return self._report
        report, selection = self._report, Selection(self._request, for_erasure=True)
        report.problems = selection.reader.problems
        check_files(selection, report.problems)
        for table in TABLES.values():
            for batch in selection.batches(table):
                report.rows[table.name] += rows.count(self._gateway, table, self._without_held(batch))
        for file in find_deletable_files(selection, report.problems):
            report.rows[FILES] += not (file.job and self._is_held(file.job.tenant_id))
        return report

    def run(self) -> ErasureReport:
        report, selection = self._report, None
        if self._is_held(self._request.tenant_id):
            self._request.audit(ERASE, {"status": "refused"}, 0)
            return report
        self._request.audit(ERASE, {"status": "started"}, 0)
        for number in range(_PASSES):
            before = report.rows.total() - report.rows[FILES]
            selection = Selection(self._request, for_erasure=True, earlier=selection)
            self._erase(selection)
            is_unchanged = report.rows.total() - report.rows[FILES] == before
            if is_unchanged and (number or not report.remaining_jobs):
                break
        else:
            report.problems.add("new data", "Matching data is still being stored. Stop the code that enqueues it.")
        assert selection is not None
        report.problems.include(selection.reader.problems)
        after = {"status": "complete" if report.is_complete else "incomplete", "rows": report.as_json()["rows"]}
        self._request.audit(ERASE, after, report.rows.total())
        return report

    def _erase(self, selection: Selection) -> None:
        def apply(table: str, step: Callable[[list[Any]], Counts] | None = None) -> None:
            for batch in selection.batches(TABLES[table]):
                self._commit(batch, step or partial(self._delete, [TABLES[table]]))

        used_files = check_files(selection, self._report.problems)
        # The newest jobs come first, so that cancelling a job doesn't release a selected job that depends on it.
        apply("job", partial(self._cancel_jobs, selection))
        apply("audit_entry", self._scrub_entries)
        for name in ("job_key", "schedule_run", "schedule", "signal"):
            apply(name)
        if self._request.match:
            apply("run_group", lambda ids: {"run_group": scrubbing.scrub(self._gateway, "run_group", ids)})
        self._aggregate_errors()
        self._report.remaining_jobs = 0
        for batch in selection.batches(TABLES["job"]):
            self._update_dependents(self._without_held(batch))
            self._commit(batch, self._delete_jobs)
            with rows.using_indexes(self._gateway):
                self._report.remaining_jobs += len(find_existing(self._gateway, self._without_held(batch)))
        self._aggregate_errors()
        if self._request.match is None and not self._report.remaining_jobs:
            apply("run_group", partial(self._delete, _tables_linked_to(Link.GROUP)))
            apply("limit_key", self._delete_limit_keys)
            apply("error_group_member", self._delete_error_members)
            for table in _tables_linked_to(Link.TENANT):
                apply(table.name)
        for file in find_deletable_files(selection, self._report.problems, used_files):
            if not file.is_in_use:
                with selection.reader.problems.catching(file.name):
                    self._commit({file.name: file.job.tenant_id if file.job else 0}, _delete_files)

    def _commit(self, batch: Batch, step: Callable[[list[Any]], Counts]) -> None:
        """Run a step on the rows without a legal hold, in a transaction during which no hold can be placed."""
        for attempt in count(1):
            try:
                with self._gateway.all_or_nothing(_LOCK_TIMEOUT_MILLISECONDS):
                    rows.prefer_indexes(self._gateway)
                    self._holds |= {hold.tenant_id: hold for hold in lock_holds(self._gateway)}
                    counts = step(keys) if (keys := self._without_held(batch)) else {}
            except OperationalError as error:
                if attempt == _ATTEMPTS or not (is_transient(error) or is_lock_timeout(error)):
                    raise
            else:
                self._report.rows.update(counts)
                return

    def _without_held(self, batch: Batch) -> list[Any]:
        return [key for key, tenant_id in batch.items() if not self._is_held(tenant_id)]

    def _is_held(self, tenant_id: int | None) -> bool:
        held = {hold.tenant for hold in self._holds.values() if tenant_id in {hold.tenant_id, UNKNOWN_TENANT}}
        self._report.held_tenants |= held
        return bool(held)

    def _cancel_jobs(self, selection: Selection, ids: list[int]) -> Counts:
        gateway, request = self._gateway, self._request
        jobs = [
            job
            for job in scrubbing.try_lock_jobs(gateway, ids, are_finished=False)
            # A background action may also be for other jobs, so it is erased when it has finished.
            if job.job_type not in INTERNAL_JOB_TYPES or (request.match is None and job.tenant == request.tenant)
        ]
        if request.match:
            # An edit or a debounce may have replaced the arguments with another person's since the scan.
            for payload in rows.read(gateway, TABLES["job_payload"], (job.id for job in jobs)):
                job_id = payload["job_id"]
                tenant_id = job_id not in selection.retried_jobs and selection.jobs.get(job_id)
                if tenant_id and not selection.reader.is_match(f"job {job_id}", payload["arguments"], tenant_id):
                    selection.drop_job(job_id)
                elif tenant_id and f"job {job_id}" in selection.reader.shared:
                    selection.drop_shared_job(job_id, tenant_id)
            jobs = [job for job in jobs if job.id in selection.jobs]
        if not jobs:
            return {}
        waiting = [job.id for job in jobs if job.state is not JobState.RUNNING]
        counts = {name: rows.count(gateway, TABLES[name], waiting) for name in _REMOVED_BY_CANCEL}
        JobChange(CANCEL_JOB, {}, replace(request.actor, reason=None), gateway).change_locked(lambda: jobs)
        for job_id in waiting:
            self._cancelled.add(job_id, UNKNOWN_TENANT)
        return counts

    def _scrub_entries(self, ids: list[int]) -> Counts:
        count = 0
        for entries in rows.read_batches(self._gateway, TABLES["audit_entry"], ids):
            scrubbed = [scrub_entry(entry, self._request.match) for entry in entries]
            count += scrubbing.replace_audit_entries(self._gateway, scrubbed)
        return {"audit_entry": count}

    def _aggregate_errors(self) -> None:
        """Bring the error groups up to date, which would otherwise wait for a worker."""
        while True:
            with rows.using_indexes(self._gateway):
                scrubbing.pause_error_grouping(self._gateway)
                if aggregate_error_deltas(self._gateway, rows.WINDOW) < rows.WINDOW:
                    return

    def _update_dependents(self, ids: list[int]) -> None:
        """Apply the jobs' outcomes to their dependents first, because a job that doesn't exist counts as failed."""
        while True:
            with rows.using_indexes(self._gateway):
                if not process_dependency_updates_of(self._gateway, rows.WINDOW, ids).has_more:
                    return

    def _delete_jobs(self, ids: list[int]) -> Counts:
        """Delete the finished jobs with all their rows. A late worker's writes are fenced by the missing job."""
        gateway = self._gateway
        scrubbing.pause_error_grouping(gateway)
        locked = scrubbing.try_lock_jobs(gateway, ids, are_finished=True)
        existing = lookup.find_jobs(gateway, ids)
        has_pending_update = {row["job_id"] for row in rows.read(gateway, _PENDING_UPDATES, ids)}
        jobs = [
            job
            for job in locked
            if not (job.state is JobState.COMPLETED and job.id in has_pending_update)
            and not self._is_held(existing[job.id].tenant_id)
        ]
        ids = [*(job.id for job in jobs), *(set(ids) - existing.keys())]
        shared = lookup.find_shared_rows(gateway, ids)
        counts = dict(self._delete([table for table in _tables_linked_to(Link.JOB) if table.key != "id"], ids))
        if dead := [job for job in jobs if job.state is JobState.DEAD]:
            job_changes.change(gateway, "discard_jobs", dead, actor=self._request.actor.name, reason=None)
        rows.delete(gateway, TABLES["archived_job"], ids)
        counts["archived_job"] = sum(job.id not in self._cancelled for job in jobs)
        # Last, because workers wait for the lock on a limit key.
        return counts | {table: scrubbing.scrub(gateway, table, keys) for table, keys in shared.items() if keys}

    def _delete_limit_keys(self, ids: list[int]) -> Counts:
        """Delete the tenant's own limit keys, not shared ones. Scrubbed keys were already counted with their jobs."""
        table = TABLES["limit_key"]
        own = [key for key in rows.read(self._gateway, table, ids) if key["tenant_id"] == self._request.tenant_id]
        rows.delete(self._gateway, table, (key["id"] for key in own))
        return {table.name: sum(key["key"] != ERASED for key in own)}

    def _delete_error_members(self, ids: list[int]) -> Counts:
        scrubbing.pause_error_grouping(self._gateway)
        groups = scrubbing.delete_error_members(self._gateway, ids)
        return {"error_group_member": len(groups), "error_group": scrubbing.scrub(self._gateway, "error_group", groups)}

    def _delete(self, tables: list[Table], keys: list[Any]) -> Counts:
        return {table.name: rows.delete(self._gateway, table, keys) for table in tables}


def _tables_linked_to(link: Link) -> list[Table]:
    return [table for table in TABLES.values() if table.link is link]


def _delete_files(names: list[str]) -> Counts:
    for name in names:
        delete_file(name)
    return {FILES: len(names)}


def erase_each(requests: list[Request], *, is_dry_run: bool) -> ErasureReport:
    """Erase in each database. Access to all of them is checked before anything is erased."""
    erasures = [Erasure(request, _find_other_holds(request, requests)) for request in requests]
    total = ErasureReport()
    for request, erasure in zip(requests, erasures, strict=True):
        report = erasure.preview() if is_dry_run else erasure.run()
        total.rows.update(report.rows)
        total.remaining_jobs += report.remaining_jobs
        total.held_tenants |= report.held_tenants
        total.problems.include(report.problems, request.prefix)
    return total


def erase_everywhere(reader: RequestReader) -> ErasureReport:
    first = erase_each(reader.read(), is_dry_run=False)
    if len(reader.aliases) == 1 or not first.is_complete:
        return first
    # No forwarding job is left, but one may have created its job, and its tenant, in a database that was already done.
    second = erase_each(reader.read(), is_dry_run=False)
    second.rows.update(first.rows)
    return second


def _find_other_holds(request: Request, requests: list[Request]) -> list[Hold]:
    """Return the legal holds in the other databases. They count because a database added later doesn't have them."""
    return [
        hold._replace(tenant_id=tenant_id)
        for other in requests
        if other is not request
        for hold in find_holds(other.gateway)
        if (tenant_id := find_tenant_id(request.gateway.alias, hold.tenant))
    ]
