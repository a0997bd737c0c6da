"""Deduplicate new jobs by their idempotency, unique and debounce keys.

The job that has a key is its holder. A duplicate is merged into the holder, and options that have no effect on the
holder cause a warning or an error.
"""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from math import inf
from typing import NamedTuple

from django_pgbroker.domain.errors import DuplicateJob, IdempotencyKeyReused, PgbrokerError, warn_caller
from django_pgbroker.domain.internal_headers import RETRY_HEADER, SEQUENCE_HEADER
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.domain.limits.merging import (
    KeyHolder,
    Merge,
    MergeOptions,
    asks_nothing_new,
    decide_merge,
    list_ignored,
    needs_more_time,
)
from django_pgbroker.domain.validation import TimeSpec
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Edge, Target, TargetKind
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from django_pgbroker.runtime.key_holders import find_former_holders, has_key, is_same_request, lock_and_find_holders
from django_pgbroker.runtime.names import create_missing_names
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits import deduplication
from django_pgbroker.store.limits.deduplication import Holder, take_keys


def check_request(gateway: CallerGateway, job: NewJob, key: JobKey, holder_id: int | None, request: str | None) -> None:
    """Raise ``IdempotencyKeyReused`` unless ``job`` is the same request as the holder of its idempotency key.

    ``holder_id`` is ``None`` if the holder is an earlier job in the same batch.
    """
    if key.request == request:
        return
    if holder_id is None or not is_same_request(gateway, key, job.spec.tenant, Holder(holder_id, request)):
        message = (
            f"This idempotency key was already used for {_describe_holder(holder_id)}, which has a different "
            "job type, arguments or run group. If the arguments of a repeat can differ, pass "
            "idempotency_conflict='ignore'. Only use another key if this is another request."
        )
        raise _set_error_index(IdempotencyKeyReused(message, holder_id), job)


def report_duplicate(job: NewJob, holder_id: int | None, requested: MergeOptions, status: KeyHolder | None) -> None:
    """Raise ``DuplicateJob`` if the job type asks for that. Otherwise warn about the options that have no effect."""
    action, name = job.keys[-1].rule.on_conflict, job.spec.job_type
    if action == "raise":
        message = (
            f"The unique key of this {name!r} job is held by {_describe_holder(holder_id)}. Use that job, or "
            "enqueue again when the key is free."
        )
        raise _set_error_index(DuplicateJob(message, holder_id), job)
    if action == "skip" or status is None:
        return
    if is_self_enqueue(job, holder_id):
        warn_caller(f"A unique {name!r} job enqueued itself, which had no effect. To run it again, pass a delay.")
    elif ignored := list_ignored(requested, status):
        warn_caller(
            f"A duplicate of a unique {name!r} job asked for another {' and '.join(ignored)}, which had no effect. To "
            "apply the newest options, use Unique(on_conflict='replace')."
        )
    report_other_creator(job, requested, status)


def report_other_creator(job: NewJob, requested: MergeOptions, status: KeyHolder) -> None:
    """Warn about a ``created_by`` that has no effect, unless it is the default in a handler or for an operator."""
    is_default = job.is_audited or job.has_default_creator
    if requested.created_by not in (None, status.terms.created_by) and not is_default:
        warn_caller(
            f"A duplicate of a {job.spec.job_type!r} job has another created_by, but a job's creator never changes. "
            "To record every caller, use tags."
        )


def is_self_enqueue(job: NewJob, holder_id: int | None) -> bool:
    """Return whether the holder's own handler enqueued the job."""
    return holder_id is not None and job.parent_id == holder_id


def _describe_holder(holder_id: int | None) -> str:
    return "an earlier job in the same call" if holder_id is None else f"job {holder_id}"


def _set_error_index[T: PgbrokerError](error: T, job: NewJob) -> T:
    error.index = job.item
    return error


class Stored(NamedTuple):
    """The result of an enqueue.

    Attributes:
        ids: The ID of each job, or of the job that it duplicates.
        duplicates: The positions of the duplicates.
        changed_queues: The queues of existing jobs whose arguments were replaced.
        created_at: When a single job was created, if the insert returned that.
    """

    ids: list[int]
    duplicates: frozenset[int] = frozenset()
    changed_queues: frozenset[str] = frozenset()
    created_at: datetime | None = None


@dataclass(eq=False)
class _Target:
    """An existing job, or else the job at ``position`` in the list of new jobs.

    Attributes:
        status: The status of an existing job, unless it has finished.
        newest: The call whose arguments and options the job has, if that call is in this batch.
        expiry: A later expiry and deadline that its duplicates need, in seconds from now.
    """

    job_id: int | None = None
    position: int = -1
    status: KeyHolder | None = None
    newest: NewJob | None = None
    expiry: tuple[float, float] | None = None


class _Held(NamedTuple):
    """A key that is taken: its holder, its request hash, and the remaining seconds of its period."""

    target: _Target
    request: str | None
    held_for: float


class _OptionsReader:
    """Reads the options of a new job, with times as seconds from now. Only an absolute time needs a query."""

    def __init__(self, gateway: CallerGateway) -> None:
        self._gateway = gateway

    @cached_property
    def _now(self) -> datetime:
        now: datetime = self._gateway.fetch("read_clock")[0][0]
        return now

    def _list_seconds(self, *times: TimeSpec) -> list[float]:
        seconds = [time.seconds for time in times if time.seconds is not None]
        return seconds + [(time.at - self._now).total_seconds() for time in times if time.at is not None]

    def read_options(self, job: NewJob) -> MergeOptions:
        spec = job.spec
        starts_in = max([0, *self._list_seconds(spec.available)])
        deadline_in = min([inf, *self._list_seconds(spec.deadline)])
        expires_in = min([deadline_in, *self._list_seconds(spec.expires)])
        return MergeOptions(
            spec.queue, spec.priority, spec.max_attempts, spec.timeout_seconds, _read_header(job, RETRY_HEADER),
            spec.created_by, starts_in, expires_in, deadline_in,
        )  # fmt: skip


class Deduplicator:
    """Sorts jobs into new ones and duplicates, as if they were enqueued one at a time.

    Create it in a transaction, insert the jobs in ``new``, then call ``finish()``.
    """

    def __init__(self, gateway: CallerGateway, jobs: Sequence[NewJob]) -> None:
        self.new: list[NewJob] = []
        self._gateway = gateway
        self._options_reader = _OptionsReader(gateway)
        self._held: dict[str, _Held] = {}
        self._taken: dict[str, tuple[JobKey, _Target, str]] = {}
        self._targets: list[_Target] = []
        self._duplicates: set[int] = set()
        self._merged_occurrences: set[int] = set()
        #: For each tenant and sequence key, the position of the last new job of each type.
        self._sequences: dict[object, dict[str, int]] = defaultdict(dict)
        self._has_several_types = len({job.spec.job_type for job in jobs}) > 1
        if keys := {key.id: (key, job) for job in jobs for key in job.keys}:
            self._lock(keys)
        for job in jobs:
            self._add(job)
        self._replaced = {each.job_id: each for each in self._targets if each.job_id and each.newest}

    def list_moved(self) -> list[NewJob]:
        """Return the calls that move an existing job to another queue."""
        pairs = ((each.newest, each.status) for each in self._replaced.values())
        return [job for job, status in pairs if job and status and job.spec.queue != status.terms.queue]

    def finish(self, new_ids: Sequence[int]) -> Stored:
        """Take the keys and change the existing jobs."""

        def id_of(target: _Target) -> int:
            return target.job_id or new_ids[target.position]

        gateway = self._gateway
        take_keys(gateway, [(key, id_of(target), tenant) for key, target, tenant in self._taken.values()])
        newest = {job_id: each.newest for job_id, each in self._replaced.items() if each.newest}
        if specs := {each.newest.spec for each in self._replaced.values() if each.newest and _has_other_names(each)}:
            create_missing_names(gateway, specs)
        deduplication.replace_jobs(gateway, newest)
        deduplication.mark_merged_occurrences(gateway, self._merged_occurrences)
        if times := {id_of(target): target.expiry for target in self._targets if target.expiry}:
            deduplication.extend_expiry(gateway, times)
        queues = frozenset(job.spec.queue for job in newest.values())
        return Stored([id_of(target) for target in self._targets], frozenset(self._duplicates), queues)

    def _lock(self, keys: dict[str, tuple[JobKey, NewJob]]) -> None:
        with_tenants = {name: (key, job.spec.tenant) for name, (key, job) in keys.items()}
        holders = lock_and_find_holders(self._gateway, with_tenants.values())
        self._hold(keys, holders)
        # A next job may have been cancelled or have expired since, while the job that it followed goes on.
        if ended := [with_tenants[name] for name in holders if self._has_ended(name)]:
            self._hold(keys, find_former_holders(self._gateway, ended))

    def _has_ended(self, name: str) -> bool:
        if (held := self._held.get(name)) is None:
            return True
        status = held.target.status
        return status is not None and not (status.can_run or status.is_running)

    def _hold(self, keys: dict[str, tuple[JobKey, NewJob]], holders: dict[str, Holder]) -> None:
        gateway = self._gateway
        unique = {name: holder.job_id for name, holder in holders.items() if keys[name][0].request is None}
        statuses = self._read_statuses({job_id: keys[name][0] for name, job_id in unique.items()}) if unique else {}
        # The same arguments can mean something else in an older version.
        older = {
            job_id
            for name, job_id in unique.items()
            if (status := statuses.get(job_id)) and status.version < keys[name][1].spec.version
        }
        calls = deduplication.find_stored_calls(gateway, older)
        for name, (job_id, request, held_for) in holders.items():
            key, job = keys[name]
            if name in unique:
                is_gone = job_id not in statuses or (statuses[job_id] is None and held_for <= 0)
                if is_gone or (job_id in calls and not has_key(calls[job_id], key, job.spec.tenant)):
                    continue
            self._held[name] = _Held(_Target(job_id, status=statuses.get(job_id)), request, held_for)

    def _read_statuses(self, keys: dict[int, JobKey]) -> dict[int, KeyHolder | None]:
        """Return the status of each holder, after locking the holders that may be replaced.

        A finished job has the status ``None`` if it ran, and is otherwise left out.
        """
        replaced = [job_id for job_id, key in keys.items() if key.rule.on_conflict == "replace"]
        locked = deduplication.lock_waiting_holders(self._gateway, keys, replaced)
        statuses: dict[int, KeyHolder | None] = dict(deduplication.describe_holders(self._gateway, keys))
        for job_id in {*replaced} - locked:
            if status := statuses.get(job_id):  # A worker may have released it since.
                statuses[job_id] = status._replace(has_started=True)
        finished = {job_id for job_id, key in keys.items() if job_id not in statuses and key.rule.period}
        return statuses | dict.fromkeys(finished - deduplication.find_abandoned(self._gateway, finished))

    def _add(self, job: NewJob) -> None:
        free: list[JobKey] = []
        target = None
        for key in job.keys:
            if (held := self._held.get(key.id)) is None:
                free.append(key)
            elif key.request is not None:
                check_request(self._gateway, job, key, held.target.job_id, held.request)
                target = held.target
                break
            else:
                target, job = self._merge(job, key, held, free)
        if target is None:
            target = _Target(position=len(self.new), newest=job)
            self.new.append(job)
            if sequence := self._find_sequence(job):
                self._sequences[sequence][job.spec.job_type] = target.position
        else:
            self._duplicates.add(len(self._targets))
        self._targets.append(target)
        for key in free:
            self._held[key.id] = _Held(target, key.request, key.rule.period)
            self._taken[key.id] = key, target, job.spec.tenant

    def _merge(self, job: NewJob, key: JobKey, held: _Held, free: list[JobKey]) -> tuple[_Target | None, NewJob]:
        """Return the holder that a duplicate is merged into, or ``None`` if it is a new job, and the job to store.

        If the job takes the key, the key is added to ``free``.
        """
        target, requested = held.target, self._options_reader.read_options(job)
        status = self._find_status(target, job)
        merge = decide_merge(key.rule, requested, status, is_own=is_self_enqueue(job, target.job_id))
        if merge is Merge.FOLLOW and asks_nothing_new(requested, status) and self._has_arguments(target, job):
            merge = Merge.DUPLICATE
        match merge:
            case Merge.DUPLICATE:
                report_duplicate(job, target.job_id, requested, status)
                if target.job_id and status and status.is_overlap_target and key.rule.on_conflict != "skip":
                    self._merged_occurrences.add(target.job_id)
                if status and key.rule.on_conflict != "skip" and needs_more_time(requested, status):
                    expires_in, deadline_in = target.expiry or (-inf, -inf)
                    target.expiry = max(expires_in, requested.expires_in), max(deadline_in, requested.deadline_in)
                return target, job
            case Merge.REPLACE:
                assert status is not None
                report_other_creator(job, requested, status)
                self._replace(target, _delay(job, held.held_for - key.rule.period))
                return target, job
            case Merge.FOLLOW:
                # The period of a cancelled job doesn't count.
                wait = max(held.held_for, 0) if status is None or not status.is_cancelled else 0
                free.append(key._replace(rule=key.rule._replace(period=key.rule.period + wait)))
                if target.job_id:
                    kept = key.find_kept(wait)
                    self._taken[kept.id] = kept, target, job.spec.tenant
                return None, _delay(self._depend_on(job, target), wait)
            case Merge.NEW:
                free.append(key)
        return None, job

    def _replace(self, target: _Target, job: NewJob) -> None:
        target.newest, target.expiry = job, None
        if target.job_id is None:
            old = self.new[target.position]
            correlation_id = job.spec.correlation_id or old.spec.correlation_id
            spec = job.spec._replace(created_by=old.spec.created_by, correlation_id=correlation_id)
            self.new[target.position] = job._replace(spec=spec, links=old.links)

    def _find_status(self, target: _Target, job: NewJob) -> KeyHolder | None:
        """Return the status of the job that holds a key, after the earlier calls."""
        status = target.status
        if (newest := target.newest) is not None:
            terms = self._options_reader.read_options(newest)
            status = (status or KeyHolder(newest.spec.job_type, newest.spec.version, terms))._replace(terms=terms)
        if status and (sequence := self._find_sequence(job)):
            others = (last for name, last in self._sequences[sequence].items() if name != job.spec.job_type)
            status = status._replace(is_followed=status.is_followed or max(others, default=-1) > target.position)
        return status

    def _find_sequence(self, job: NewJob) -> object:
        key = _read_header(job, SEQUENCE_HEADER) if self._has_several_types else None
        return None if key is None else (job.spec.tenant, key)

    def _has_arguments(self, target: _Target, job: NewJob) -> bool:
        if target.job_id is None:
            return False
        call = deduplication.find_stored_calls(self._gateway, [target.job_id]).get(target.job_id)
        if call is None or call.version != job.spec.version:
            return False
        return len({json.dumps(json.loads(text), sort_keys=True) for text in (call.arguments, job.arguments)}) == 1

    def _depend_on(self, job: NewJob, target: _Target) -> NewJob:
        if target.job_id is None or not deduplication.keep_unfinished(self._gateway, target.job_id):
            return job
        links, edge = job.links or NO_LINKS, Edge(Target(TargetKind.JOB, target.job_id), OnFailure.RELEASE)
        return job._replace(links=links._replace(edges=(*links.edges, edge)))


def accept_duplicate(gateway: CallerGateway, job: NewJob, holder: Holder) -> bool:
    """Handle a duplicate with one key without locking. Return ``False`` if it needs a ``Deduplicator``."""
    [key] = job.keys
    if key.request is not None:
        check_request(gateway, job, key, holder.job_id, holder.request)
        return True
    if key.rule.on_conflict == "replace":
        return False
    status = deduplication.describe_holders(gateway, [holder.job_id]).get(holder.job_id)
    if status is None or status.version < job.spec.version or status.is_overlap_target:
        return False
    requested = _OptionsReader(gateway).read_options(job)
    merge = decide_merge(key.rule, requested, status, is_own=is_self_enqueue(job, holder.job_id))
    if merge is not Merge.DUPLICATE or needs_more_time(requested, status):
        return False
    report_duplicate(job, holder.job_id, requested, status)
    return True


def _has_other_names(target: _Target) -> bool:
    assert target.newest is not None
    assert target.status is not None
    spec, status = target.newest.spec, target.status
    return spec.queue != status.terms.queue or spec.job_type != status.job_type


def _delay(job: NewJob, seconds: float) -> NewJob:
    """Return a copy of the job that starts no sooner than ``seconds`` from now."""
    start = job.spec.available
    if seconds <= (start.seconds or 0):
        return job
    return job._replace(spec=job.spec._replace(available=start._replace(seconds=seconds)))


def _read_header(job: NewJob, name: str) -> object:
    return json.loads(job.headers).get(name) if job.headers and name in job.headers else None
