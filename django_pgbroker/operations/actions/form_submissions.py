"""Detect repeated submissions of an admin form, using idempotency keys."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.limits.deduplication import JobKey, make_idempotency_key
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.limits.deduplication import Holder, lock_keys, release_key, take_keys
from django_pgbroker.tenancy import all_tenants

#: How long a repeat waits for the result of the first submission.
_WAIT_SECONDS = 5.0
_POLL_SECONDS = 0.05

#: A submission's status, stored as a hash in the key's ``request``. It determines the meaning of the key's ``job_id``.
_IN_PROGRESS, _DONE, _JOB, _RUN_GROUP = "in progress", "done", "job", "run group"


class Submission:
    """One submission of a form.

    The key is taken before the action and updated after it, because some actions commit in batches.

    Attributes:
        is_repeat: Whether the form was submitted before. If so, don't perform the action.
        job_id, run_group_id: For a repeat, the job or run group that the first submission created.
    """

    def __init__(self, identity: str) -> None:
        self.is_repeat = False
        self.job_id: int | None = None
        self.run_group_id: int | None = None
        self._identity = identity
        self._gateway = open_caller_gateway(current_database())
        self._is_recorded = False

    @contextmanager
    def reserved(self) -> Iterator[None]:
        """Reserve the submission or detect a repeat. The block must call ``record()`` to keep the reservation."""
        deadline = time.monotonic() + _WAIT_SECONDS
        while (holder := self._reserve()) and holder.request == self._key(_IN_PROGRESS).request:
            if time.monotonic() > deadline:
                break
            time.sleep(_POLL_SECONDS)
        self.is_repeat = holder is not None
        if holder and holder.request == self._key(_JOB).request:
            self.job_id = holder.job_id
        elif holder and holder.request == self._key(_RUN_GROUP).request:
            self.run_group_id = holder.job_id
        try:
            yield
        finally:
            if not (self.is_repeat or self._is_recorded):
                with all_tenants(), suppress(DatabaseError, InterfaceError):  # Don't hide the action's own error.
                    release_key(self._gateway, self._key(_IN_PROGRESS).id, 0)

    def record(self, result: object) -> None:
        """Remember the return value of the action, unless it changed nothing."""
        match result:
            case False | ActionReport(changed=0, background_job_id=None):
                return
            case JobHandle(id=created_id) | ActionReport(background_job_id=int(created_id)):
                status = _JOB
            case RunGroupHandle(id=created_id):
                status = _RUN_GROUP
            case _:
                status, created_id = _DONE, 0
        self._is_recorded = True
        with all_tenants(), self._gateway.all_or_nothing(read_committed=True):
            take_keys(self._gateway, [(self._key(status), created_id, DEFAULT_TENANT)])

    def _reserve(self) -> Holder | None:
        key = self._key(_IN_PROGRESS)
        with (
            wrapping_database_errors("check whether the form was already submitted"),
            all_tenants(),
            self._gateway.all_or_nothing(read_committed=True),
        ):
            if (holder := lock_keys(self._gateway, [key.id]).get(key.id)) is None:
                take_keys(self._gateway, [(key, 0, DEFAULT_TENANT)])
        return holder

    def _key(self, status: str) -> JobKey:
        # No tenant has an empty name, so these keys never collide with an application's.
        return make_idempotency_key(self._identity, "", get_settings().idempotency_seconds, (status,))
