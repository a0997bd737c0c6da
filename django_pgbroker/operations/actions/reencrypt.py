"""Encrypt all stored sensitive arguments with the first key, including those that are still in plain text."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property, partial
from itertools import batched

from django.db import transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.actions import REENCRYPT_JOB
from django_pgbroker.domain.errors import ConfigurationError, EncryptionKeyUnavailable, InvalidPayload
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Schedule
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_real_type
from django_pgbroker.operations.enqueue.offload import offload
from django_pgbroker.registry import registry
from django_pgbroker.runtime.payload_files import SharedFolder
from django_pgbroker.runtime.payloads import delete_file, encrypt_payload, read_payload
from django_pgbroker.runtime.schedule_secrets import encrypt_definition, redact_definition
from django_pgbroker.store.job_changes import find_job_to_clone
from django_pgbroker.store.job_locks import LockedJob, find_existing, lock_jobs
from django_pgbroker.store.payloads import find_sensitive_jobs, rewrite_arguments
from django_pgbroker.store.retention import find_detached_partitions
from django_pgbroker.store.schedules.definitions import change_schedule, lock_schedule

#: The number of jobs that one query scans, and that one transaction locks.
_SCANNED = 2_000
_LOCK_BATCH = 100

_BUSY = "The job is running or was just redriven. Run the command again."
_DETACHED = "Detached partitions are not re-encrypted. Drop them, or move them out of the schema and keep their keys."


class Reencryption:
    """One pass over the database. Each batch commits separately, and up-to-date values are left alone.

    Attributes:
        jobs, schedules: The numbers that were rewritten.
        skipped: The number of jobs and schedules for each reason.
        last_id: The job ID to continue after.
    """

    def __init__(self, actor: Actor, using: str, after: int = 0) -> None:
        self.jobs = self.schedules = 0
        self.skipped: Counter[str] = Counter()
        self.last_id = after
        self._gateway = open_caller_gateway(using)
        self._transaction = partial(performing, REENCRYPT_JOB, actor, using, "re-encrypt arguments")

    def run(self) -> None:
        # Schedules come first, because their occurrences copy their encrypted arguments.
        for pk, definition in Schedule.objects.using(self._gateway.alias).values_list("pk", "definition"):
            if redact_definition(definition) != definition:
                with self._skipping_unreadable():
                    self._change_schedule(pk)
        names = [name for each in registry.all() if each.sensitive for name in (each.name, *each.aliases)]
        names += list(filter(forwarding_target, registry.names())) if names else []
        while rows := find_sensitive_jobs(self._gateway, names, self.last_id, _SCANNED):
            by_tenant = defaultdict(list)
            for job_id, tenant_id, is_sensitive in rows:
                if is_sensitive:
                    by_tenant[tenant_id].append(job_id)
            for tenant_id, ids in by_tenant.items():
                for batch in batched(ids, _LOCK_BATCH):
                    self._change_jobs(tenant_id, batch)
            self.last_id = rows[-1][0]
        self.skipped.update(_DETACHED for name in find_detached_partitions(self._gateway) if "archived_job" in name)

    @contextmanager
    def _skipping_unreadable(self) -> Iterator[None]:
        try:
            yield
        except (ConfigurationError, EncryptionKeyUnavailable, InvalidPayload) as error:
            self.skipped[str(error)] += 1

    def _change_schedule(self, pk: int) -> None:
        with self._transaction() as run:
            if (locked := lock_schedule(run.gateway, pk)) is None:
                return
            old = json.loads(locked.definition)
            if (new := encrypt_definition(old, locked.tenant, rotate=True)) != old:
                change_schedule(run.gateway, pk, json.dumps(new), locked.counts_from, locked.next_run_at)
                run.audit({"schedule": pk, "name": locked.name}, tenant_id=locked.tenant_id)
                self.schedules += 1

    def _change_jobs(self, tenant_id: int, ids: Sequence[int]) -> None:
        changed = []
        with self._transaction() as run:
            locked = lock_jobs(run.gateway, ids)
            if missing := {*ids} - {job.id for job in locked}:
                self.skipped.update(_BUSY for _ in find_existing(run.gateway, missing))
            for job in locked:
                with self._skipping_unreadable():
                    if self._change_job(job):
                        changed.append(job.id)
            if changed:
                run.audit({"jobs": changed}, count=len(changed), tenant_id=tenant_id)
        self.jobs += len(changed)

    @cached_property
    def _folder(self) -> SharedFolder:
        return SharedFolder(self._gateway)

    def _change_job(self, job: LockedJob) -> bool:
        gateway = self._gateway
        if (stored := find_job_to_clone(gateway, job, get_settings().default_timeout_seconds)) is None:
            return False
        old = read_payload(stored.arguments)
        job_type = find_real_type(gateway, job.id, job.job_type)
        if (new := encrypt_payload(job_type, old, job.tenant, rotate=True)) == old:
            return False
        if job.state is JobState.RUNNING:
            self.skipped[_BUSY] += 1
            return False
        rewrite_arguments(gateway, job, offload(gateway, job.id, job.job_type, new), stored.spec.version)
        if (file := json.loads(stored.arguments).get(FILE_KEY)) and self._folder.may_delete(file):
            transaction.on_commit(partial(delete_file, file), using=gateway.alias)
        return True
