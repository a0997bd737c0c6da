"""Find the rows of a tenant or a person. Export, erasure and its dry run all use the same rules."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import batched
from typing import Any

from django_pgbroker.domain.actions import DELETE_SCHEDULE
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, VALUE_KEY
from django_pgbroker.domain.personal_data.audit import COMPLIANCE_ACTIONS, as_dict, scrub_entry
from django_pgbroker.domain.personal_data.match import Match
from django_pgbroker.domain.personal_data.messages import BEAT_KEY, MESSAGE_KEYS
from django_pgbroker.domain.personal_data.row_owners import Owners
from django_pgbroker.domain.personal_data.tables import TABLES, Link, Table
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.operations.personal_data.arguments import ArgumentReader
from django_pgbroker.operations.personal_data.request import Request
from django_pgbroker.runtime.schedule_secrets import list_planned_jobs
from django_pgbroker.store.personal_data import lookup, rows
from django_pgbroker.store.personal_data.rows import Record
from django_pgbroker.store.progress import CURSOR
from django_pgbroker.store.retention import find_detached_partitions
from django_pgbroker.store.workflows.queries import count_group_members
from django_pgbroker.store.workflows.run_groups import DELTA_BATCH

#: The keys of some rows, each with the ID of the tenant that it was selected for.
type Batch = dict[Any, int]

#: The number of keys in one transaction.
BATCH = 200

#: The tenant ID for a row whose tenant is no longer known.
UNKNOWN_TENANT = -1

_DETACHED = (
    "Detached partitions are not searched. Drop the table, or move it out of the schema and treat it as a backup."
)
_SHARED = (
    "The Celery message also has calls for other people, which would be erased with it. When it has finished, select "
    "it by its task_id or message_id."
)


def read_retry(step: Record) -> Record | None:
    """A task's cursor has the parts of the message that ``retry()`` changed. The envelope always changes."""
    cursor = as_dict(step["result"])
    if step["name"] == CURSOR and "body" in cursor and "envelope" in cursor:
        return {"task_id": "", "body": cursor["body"], "envelope": cursor["envelope"]}
    return None


def in_batches(pairs: Iterable[tuple[Any, int]]) -> Iterator[Batch]:
    return map(dict, batched(pairs, BATCH))


class Selection:
    """The rows that belong to a request.

    No index covers tenants or arguments, so each table is scanned in windows and the selected IDs are kept.

    Args:
        for_erasure: Also select shared rows that may contain a copy of the data: error groups and internal jobs.
        earlier: The selection of the previous pass, to find rows about its jobs that were written in the meantime.
    """

    def __init__(self, request: Request, *, for_erasure: bool, earlier: "Selection | None" = None) -> None:
        self.request = request
        self.reader = ArgumentReader(request)
        self.jobs = Owners()
        #: Includes the jobs that earlier passes have deleted.
        self.known_jobs: Owners = earlier.known_jobs if earlier else Owners()
        #: The Celery tasks that only match through the arguments of their retry.
        self.retried_jobs: set[int] = set()
        #: The matching messages that also have calls for other people. They aren't in ``jobs``.
        self.shared_jobs: Batch = {}
        self._gateway = request.gateway
        self.for_erasure = for_erasure
        self._ids = {name: Owners() for name in ("run_group", "schedule", "signal", "error_group", "limit_key")}
        self._signal_names: set[tuple[int, str]] = set()

        for name in find_detached_partitions(self._gateway):
            self.reader.problems.add(name, _DETACHED)
        internal = self._select_jobs()
        if request.match:
            self._select_retries()
            self._select_workflows(request.match)
        else:
            self._select_tenant_rows()
        if for_erasure:
            self._select_internal_jobs(internal)
        else:
            for job in internal:
                self.drop_job(job.id)
        for batch in in_batches(self.jobs):
            for table, found in lookup.find_shared_rows(self._gateway, batch).items():
                for key, tenant_id in found.items():
                    self._ids[table].add(key, tenant_id)

    def batches(self, table: Table) -> Iterator[Batch]:
        return in_batches(self._find(table))

    def drop_job(self, job_id: int) -> None:
        self.jobs.discard(job_id)
        self.known_jobs.discard(job_id)

    def drop_shared_job(self, job_id: int, tenant_id: int) -> None:
        self.drop_job(job_id)
        self.shared_jobs[job_id] = tenant_id
        if self.for_erasure:
            self.reader.problems.add(f"job {job_id}", _SHARED)

    def _add_match(self, job_id: int, tenant_id: int) -> None:
        add = self.drop_shared_job if f"job {job_id}" in self.reader.shared else self._add_job
        add(job_id, tenant_id)

    def _add_job(self, job_id: int, tenant_id: int) -> None:
        self.jobs.add(job_id, tenant_id)
        self.known_jobs.add(job_id, tenant_id)

    def _scan(self, table: str, *columns: str) -> Iterator[Record]:
        return rows.scan(self._gateway, TABLES[table], self.request.tenant_id, *columns)

    def _find(self, table: Table) -> Iterable[tuple[Any, int]]:
        is_whole_tenant = self.request.match is None
        if table.link is Link.JOB:
            return self.jobs
        if table.name in self._ids:
            return self._ids[table.name]
        if table.link is Link.GROUP:
            return self._ids["run_group"] if is_whole_tenant else ()
        if table.link is Link.TENANT:
            return ((row["id"], row["tenant_id"]) for row in self._scan(table.name)) if is_whole_tenant else ()
        find_owner = {
            "job_key": self._owner_of_key,
            "schedule_run": self._owner_of_run,
            "audit_entry": self._owner_of_entry,
        }
        scanned = rows.scan(self._gateway, table)
        return ((row["id"], owner) for row in scanned if (owner := find_owner[table.name](row)))

    def _select_jobs(self) -> list[lookup.ScannedJob]:
        """Return the internal jobs of all tenants."""
        match, internal = self.request.match, []
        keys = {*match.names, *MESSAGE_KEYS, BEAT_KEY, FILE_KEY, ENCRYPTED_KEY, VALUE_KEY} if match else None
        for job in lookup.scan_jobs(self._gateway, self.request.tenant_id, keys):
            if job.is_internal:
                internal.append(job)
            elif self.reader.is_match(f"job {job.id}", job.arguments, job.tenant_id):
                self._add_match(job.id, job.tenant_id)
        return internal

    def _select_retries(self) -> None:
        for step in rows.scan(self._gateway, TABLES["job_step"]):
            job_id, message = step["job_id"], read_retry(step)
            if message is None or job_id in self.shared_jobs:
                continue
            if tenant_id := self.jobs.get(job_id):
                if self.reader.has_other_person(message):
                    self.drop_shared_job(job_id, tenant_id)
                continue
            job = lookup.find_jobs(self._gateway, [job_id]).get(job_id)
            if job and self.request.covers(job.tenant_id) and self.reader.has_value(message, f"job {job_id}"):
                self._add_match(job_id, job.tenant_id)
                self.retried_jobs.add(job_id)

    def _select_tenant_rows(self) -> None:
        # These rows can outlive a job that retention has deleted.
        for table in ("execution", "job_log", "job_tag", "job_name", "job_dependency"):
            for row in self._scan(table, "job_id", "tenant_id"):
                self._add_job(row["job_id"], row["tenant_id"])
        for table in ("run_group", "schedule", "signal", "limit_key"):
            for row in self._scan(table, "id", "tenant_id"):
                self._ids[table].add(row["id"], row["tenant_id"])
        for row in self._scan("error_group_member"):
            self._ids["error_group"].add(row["fingerprint"], row["tenant_id"])

    def _select_workflows(self, match: Match) -> None:
        """Select run groups, signals and schedules.

        A mention of the value only counts in rows that a matching job uses. Elsewhere, "42" could be anything.
        """
        members: Counter[int | None] = Counter()
        awaited = set()
        for batch in in_batches(self.jobs):
            members.update(job.run_group_id for job in lookup.find_jobs(self._gateway, batch).values())
            for edge in rows.read(self._gateway, TABLES["job_dependency"], batch):
                members.setdefault(edge["depends_on_group_id"], 0)
                awaited.add((edge["tenant_id"], edge["signal"]))
        self._select_groups(match, members)
        for row in self._scan("signal"):
            name = (row["tenant_id"], row["name"])
            texts = [row["name"], row["payload"], row["sent_by"]]
            if match.is_in(row["payload"]) or (name in awaited and match.is_mentioned(texts)):
                self._ids["signal"].add(row["id"], row["tenant_id"])
                self._signal_names.add(name)
        for row in self._scan("schedule"):
            for plan in list_planned_jobs(row["definition"]):
                if self.reader.is_match(f"schedule {row['id']}", plan["arguments"], row["tenant_id"]):
                    self._ids["schedule"].add(row["id"], row["tenant_id"])
        # This is a schedule's last entry, so erasure scrubs it after the entries that are found through it.
        for entry in self._scan("audit_entry"):
            if entry["action"] == DELETE_SCHEDULE.name and (owner := self._owner_of_former_arguments(entry)):
                self._ids["schedule"].add(entry["target"]["schedule"], owner)

    def _select_groups(self, match: Match, members: Counter[int | None]) -> None:
        """Select the groups, and their parents, that mention the value or have only selected members."""
        level, exclusive = set(members), set[int]()
        while level:
            parents = set()
            for ids in batched(filter(None, level), BATCH):
                with rows.using_indexes(self._gateway):
                    counts = count_group_members(self._gateway, ids, DELTA_BATCH)
                for group in rows.read(self._gateway, TABLES["run_group"], counts.keys() - exclusive):
                    group_id, total = group["id"], counts[group["id"]]
                    parents.add(group["parent_id"])
                    if group["sealed_at"] and total.is_exact and 0 < total.members <= members[group_id]:
                        exclusive.add(group_id)
                        members[group["parent_id"]] += 1
                    # The reason of a failed group is generated and contains job IDs.
                    texts = [group["name"], group["created_by"], None if group["culprit_id"] else group["reason"]]
                    if group_id in exclusive or match.is_mentioned(texts):
                        self._ids["run_group"].add(group_id, group["tenant_id"])
            level = parents

    def _select_internal_jobs(self, internal: list[lookup.ScannedJob]) -> None:
        """Select background actions, whose arguments contain a filter, a reason and the name of a run group."""
        for job in internal:
            arguments = as_dict(job.arguments)
            if self.request.match is None and job.tenant_id == self.request.tenant_id:
                self._add_job(job.id, job.tenant_id)
            elif owner := self._owner_of_filter(arguments.get("chosen")) or self._owner_of("run_group", arguments):
                self._add_job(job.id, owner)
        remaining = {job.id: job.tenant_id for job in internal if job.id not in self.jobs}
        for entry in rows.scan(self._gateway, TABLES["audit_entry"]) if remaining else ():
            target = as_dict(entry["target"])
            if (job_id := target.get("bulk", 0)) in remaining:
                # An erased entry means that the job was still running during an earlier erasure.
                owner = remaining[job_id] if target.get("erased") else self._owner_of_entry(entry)
                if owner:
                    self._add_job(job_id, owner)

    # Each of the following methods returns the ID of the tenant that a row is selected for, or None.

    def _owner_of(self, table: str, referrer: Record) -> int | None:
        return self._ids[table].get(referrer.get(table) or referrer.get(f"{table}_id"))

    def _owner_of_key(self, key: Record) -> int | None:
        owner = self.known_jobs.get(key["job_id"]) if self.request.match else self.request.tenant_id
        return owner if owner == key["tenant_id"] else None

    def _owner_of_run(self, run: Record) -> int | None:
        return self._owner_of("schedule", run) or self._owner_of("run_group", run) or self.known_jobs.get(run["job_id"])

    def _owner_of_filter(self, job_filter: Any) -> int | None:
        request, values = self.request, as_dict(job_filter)
        if request.tenant not in {None, values.get("tenant")}:
            return None
        if request.match and not request.match.is_mentioned(values.get("error")):
            return None
        return request.tenant_id or UNKNOWN_TENANT

    def _owner_of_entry(self, entry: Record) -> int | None:
        request, target = self.request, as_dict(entry["target"])
        if entry["action"] in COMPLIANCE_ACTIONS or (self.for_erasure and scrub_entry(entry, request.match) == entry):
            return None
        owners = [*map(self.known_jobs.get, target.get("jobs", ())), self._owner_of("run_group", target)]
        owners.append(self._owner_of("schedule", target))
        if (entry["tenant_id"], target.get("signal")) in self._signal_names:
            owners.append(entry["tenant_id"])
        if self.for_erasure:
            owners += [self.known_jobs.get(target.get("bulk")), self._owner_of_filter(target.get("filter"))]
            if "error" in target:
                owners.append(self._ids["error_group"].get(read_fingerprint(target["error"])))
        if owner := next(filter(None, owners), None):
            return owner
        if request.match:
            return self._owner_of_former_arguments(entry)
        is_own = entry["tenant_id"] == request.tenant_id or as_dict(entry["after"]).get("tenant") == request.tenant
        return request.tenant_id if is_own else None

    def _owner_of_former_arguments(self, entry: Record) -> int | None:
        """Match the arguments that an audit entry keeps of a job or schedule that was later edited or deleted."""
        if not any(self.reader.has_value(part["arguments"]) for part in list_recorded_arguments(entry)):
            return None
        jobs = lookup.find_jobs(self._gateway, as_dict(entry["target"]).get("jobs", ())).values()
        owner: int = entry["tenant_id"] or next((job.tenant_id for job in jobs), UNKNOWN_TENANT)
        return owner if self.request.covers(owner) else None


def list_recorded_arguments(entry: Record) -> Iterator[Record]:
    """Yield the parts of an audit entry that have the key ``arguments``."""
    for side in map(as_dict, (entry["before"], entry["after"])):
        yield from [side] if "arguments" in side else list_planned_jobs(side.get("definition"))
