"""``RunGroupHandle``: add members to a run group, seal it, and read its progress and results."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar

from asgiref.sync import sync_to_async

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.celery_hints import GROUP_HANDLE_ATTRIBUTE_HINTS, make_getattr
from django_pgbroker.domain.errors import (
    GroupNotFound,
    InvalidOption,
)
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.validation import read_handle_id
from django_pgbroker.domain.workflows.dependencies import TargetKind
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.group_counts import GroupProgress
from django_pgbroker.domain.workflows.parent_results import MAX_RESULTS, ParentResults, collect_results
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.api import enqueue
from django_pgbroker.operations.enqueue.prepare import NO_ARGUMENTS
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Signature, show_step
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.db.savepoints import limiting_savepoints
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.queries import count_group_jobs, find_parent_results, find_run_groups
from django_pgbroker.store.workflows.run_groups import begin_seal, find_run_group, seal_run_groups
from django_pgbroker.tenancy import active_scope

#: The maximum number of unaggregated deltas that are added to a group's counts.
MAX_DELTAS = 10_000

#: How long sealing waits for transactions that are adding members, unless the caller has a transaction.
SEAL_TIMEOUT_MILLISECONDS = 3_000


@dataclass(frozen=True, slots=True)
class RunGroupHandle:
    """A reference to a run group, returned by `run_group()`, `open_group()` and `find_group()`.

    Attributes:
        id: The run group's ID.
        name: The run group's name, which is unique within its tenant.
        tenant: The tenant that owns the group and its members.
        using: The database alias. Defaults to the database that issued the ID.
    """

    #: The kind of dependency that the handle becomes in ``depends_on``.
    dependency_kind: ClassVar[TargetKind] = TargetKind.GROUP

    id: int
    name: str
    tenant: str = DEFAULT_TENANT
    using: str = ""

    if not TYPE_CHECKING:
        __getattr__ = make_getattr(GROUP_HANDLE_ATTRIBUTE_HINTS)

    def __post_init__(self) -> None:
        if not self.using:
            object.__setattr__(self, "using", get_settings().database_of_id(self.id))

    def enqueue(
        self, job_type: str | JobType, arguments: Mapping[str, object] = NO_ARGUMENTS, **options: Any
    ) -> JobHandle:
        """Enqueue a job as a member of this group and return its handle.

        Args:
            job_type: The name or alias of a job type, or a function decorated with `@job`.
            arguments: The handler's arguments by name.
            **options: Any options of the `enqueue()` function except `group` and `using`.

        Raises:
            GroupSealed: The group no longer accepts members. See the `enqueue()` function for other exceptions.
        """
        return enqueue(job_type, arguments, group=self, using=self.using, **options)

    async def aenqueue(
        self, job_type: str | JobType, arguments: Mapping[str, object] = NO_ARGUMENTS, **options: Any
    ) -> JobHandle:
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(job_type, arguments, **options)

    def add(self, signature: Signature) -> JobHandle:
        """Enqueue a signature, such as `handler.s(...)`, as a member of this group and return its handle.

        Raises:
            InvalidOption: The argument is not a signature.
            GroupSealed: The group no longer accepts members. See the `enqueue()` function for other exceptions.
        """
        if not isinstance(signature, Signature):
            raise InvalidOption(
                f"add() requires a signature, such as handler.s(...), got {show_step(signature)}. To add a chain, "
                "group or chord, use group(..., parent=handle).enqueue()."
            )
        return signature.using_options(group=self).enqueue()

    async def aadd(self, signature: Signature) -> JobHandle:
        """Async version of `add()`."""
        return await sync_to_async(self.add, thread_sensitive=True)(signature)

    def status(self) -> GroupState:
        """Return the group's state. It is updated a few seconds after the last member finishes.

        Raises:
            GroupNotFound: The run group does not exist.
            BrokerDatabaseError: A database error occurred.
        """
        with self._reading() as gateway:
            for found in find_run_groups(gateway, group_id=self._row_id):
                return found.state
        raise self._describe_missing()

    async def astatus(self) -> GroupState:
        """Async version of `status()`."""
        return await sync_to_async(self.status, thread_sensitive=True)()

    def progress(self) -> GroupProgress:
        """Count the jobs of the group, including those of its chains and other nested groups.

        Returns:
            An object with the counts `members`, `open`, `completed`, `failed`, `cancelled` and `expired`, and the
                `percent` of jobs that have finished. `is_finished` is true when all these groups are sealed and no job
                is open. `is_exact` is false while the counts lag behind a large burst of changes.

        Raises:
            GroupNotFound: The run group does not exist.
            BrokerDatabaseError: A database error occurred.
        """
        with self._reading() as gateway:
            counts = count_group_jobs(gateway, [self._row_id], MAX_DELTAS).get(self._row_id)
        if counts is None:
            raise self._describe_missing()
        progress = GroupProgress(*counts.jobs)
        progress.is_sealed = counts.is_sealed
        return progress

    async def aprogress(self) -> GroupProgress:
        """Async version of `progress()`."""
        return await sync_to_async(self.progress, thread_sensitive=True)()

    def results(self) -> ParentResults:
        """Return the results of the members that have completed so far, in the order they were enqueued.

        Returns:
            A list that also has `by_name` and `by_id` mappings.

        Raises:
            TooManyResults: More than 10,000 members have completed.
            ResultNotStored: A result could not be stored or has been deleted by retention.
            GroupNotFound: The run group does not exist.
            BrokerDatabaseError: A database error occurred.
        """
        with self._reading() as gateway:
            found = find_parent_results(gateway, MAX_RESULTS + 1, group_id=self._row_id)
            if not found and find_run_group(gateway, group_id=self._row_id) is None:
                raise self._describe_missing()
        results = collect_results(found, MAX_RESULTS, f"Run group {self.name!r} has", registry.load_result)
        list(results)  # Raises if one is missing.
        return results

    async def aresults(self) -> ParentResults:
        """Async version of `results()`."""
        return await sync_to_async(self.results, thread_sensitive=True)()

    def seal(self) -> bool:
        """Seal the group, so that it accepts no new members and can complete or fail.

        This waits for transactions that are adding members, for up to three seconds or as long as your own transaction
        allows.

        Returns:
            `False` if the group was already sealed, otherwise `True`.

        Raises:
            GroupNotFound: The run group does not exist.
            BrokerDatabaseError: A database error occurred or the wait timed out. Outside a transaction, the group still
                stops accepting members, and a maintenance task seals it later.
        """
        gateway = open_caller_gateway(self.using)
        with wrapping_database_errors(f"seal run group {self.name!r}"):
            if not self._require_visible(gateway).is_in_transaction:
                begin_seal(gateway, [self._row_id])
            with limiting_savepoints(gateway, GroupNotFound), gateway.all_or_nothing(SEAL_TIMEOUT_MILLISECONDS):
                is_sealed = bool(seal_run_groups(gateway, [self._row_id]))
                if not is_sealed and find_run_group(gateway, group_id=self._row_id) is None:
                    raise self._describe_missing()
        return is_sealed

    async def aseal(self) -> bool:
        """Async version of `seal()`."""
        return await sync_to_async(self.seal, thread_sensitive=True)()

    @contextmanager
    def _reading(self) -> Iterator[CallerGateway]:
        with wrapping_database_errors(f"look up run group {self.name!r}"):
            yield self._require_visible(open_caller_gateway(self.using))

    def _require_visible(self, gateway: CallerGateway) -> CallerGateway:
        """The caller can have built the handle, so its ``tenant`` proves nothing."""
        if active_scope.get().names and find_run_group(gateway, group_id=self._row_id) is None:
            raise self._describe_missing()
        return gateway

    @property
    def _row_id(self) -> int:
        return read_handle_id("Run group", self.id)

    def _describe_missing(self) -> GroupNotFound:
        return GroupNotFound(
            f"Run group {self.id} does not exist. It was never committed or has been deleted by retention."
        )
