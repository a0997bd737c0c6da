"""One run group: add members, seal it, see how far it is. Returned by ``run_group`` and the like."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, ClassVar

from asgiref.sync import sync_to_async
from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    GroupNotFound,
    InvalidOption,
)
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.workflows.dependencies import TargetKind
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.domain.workflows.parent_results import MOST_RESULTS, ParentResults, collect_results
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue import NO_ARGUMENTS, enqueue
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Signature, show_step
from django_pgbroker.registry import JobType
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.group_reads import count_group_members, find_run_groups
from django_pgbroker.store.workflows.parent_results import find_parent_results
from django_pgbroker.store.workflows.run_groups import announce_seal, find_run_group, seal_run_groups

#: So many changes that are not folded yet are added to the counters of a group.
MOST_UNFOLDED = 10_000

#: The longest wait of a seal for those who are adding members, outside of a transaction of the caller.
SEAL_TIMEOUT_MILLISECONDS = 3_000


@dataclass(frozen=True, slots=True)
class RunGroupHandle:
    """One run group by its id; cheap, and may be made anew by ``find_group``.

    Args:
        id: of the group.
        name: of the group, given once within its tenant.
        tenant: whose it is; its members are too.
        using: alias of its database; by default ``PGBROKER["DATABASE"]``.
    """

    #: What it stands for in ``depends_on``.
    dependency_kind: ClassVar[TargetKind] = TargetKind.GROUP

    id: int
    name: str
    tenant: str = DEFAULT_TENANT
    using: str = field(default_factory=lambda: get_settings().database)

    def enqueue(
        self, job_type: str | JobType, arguments: Mapping[str, object] = NO_ARGUMENTS, **options: Any
    ) -> JobHandle:
        """Store a job as a member. Takes and raises what ``enqueue`` does, but for ``group`` and ``using``.

        Raises:
            GroupSealed: it takes no more members.
        """
        return enqueue(job_type, arguments, group=self, using=self.using, **options)

    async def aenqueue(
        self, job_type: str | JobType, arguments: Mapping[str, object] = NO_ARGUMENTS, **options: Any
    ) -> JobHandle:
        """``enqueue`` for async code."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(job_type, arguments, **options)

    def add(self, signature: Signature) -> JobHandle:
        """Store a job that ``JobType.s()`` has described as a member. Raises as ``enqueue`` does.

        Raises:
            InvalidOption: it is no signature.
        """
        if not isinstance(signature, Signature):
            raise InvalidOption(
                f"add() takes a job as send_report.s(...) describes it, not {show_step(signature)}. Larger steps "
                "become members by group(..., parent=handle).enqueue()"
            )
        return signature.using_options(group=self).enqueue()

    async def aadd(self, signature: Signature) -> JobHandle:
        """``add`` for async code."""
        return await sync_to_async(self.add, thread_sensitive=True)(signature)

    def status(self) -> GroupState:
        """Where the group stands, as far as it was judged: that is done seconds after its last member has ended.

        Raises:
            GroupNotFound: there is no such group.
            BrokerDatabaseError: the database refused.
        """
        with self._reading() as gateway:
            for found in find_run_groups(gateway, group_id=self.id):
                return found.state
        raise self._describe_missing()

    async def astatus(self) -> GroupState:
        """``status`` for async code."""
        return await sync_to_async(self.status, thread_sensitive=True)()

    def progress(self) -> GroupCounts:
        """How many members there are and how many have ended how, to the latest commit.

        Raises:
            GroupNotFound: there is no such group.
            BrokerDatabaseError: the database refused.
        """
        with self._reading() as gateway:
            counts = count_group_members(gateway, [self.id], MOST_UNFOLDED).get(self.id)
        if counts is None:
            raise self._describe_missing()
        return counts

    async def aprogress(self) -> GroupCounts:
        """``progress`` for async code."""
        return await sync_to_async(self.progress, thread_sensitive=True)()

    def results(self) -> ParentResults:
        """What the members that have completed so far answered, in the order in which they were made.

        Raises:
            TooManyResults: there are more than 10,000.
            ResultNotStored: a member completed, but its result could not be stored, or is no longer in the history.
            GroupNotFound: there is no such group.
            BrokerDatabaseError: the database refused.
        """
        with self._reading() as gateway:
            found = find_parent_results(gateway, MOST_RESULTS + 1, group_id=self.id)
            if not found and find_run_group(gateway, group_id=self.id) is None:
                raise self._describe_missing()
        return collect_results(found, MOST_RESULTS, f"run group {self.name!r} has")

    async def aresults(self) -> ParentResults:
        """``results`` for async code."""
        return await sync_to_async(self.results, thread_sensitive=True)()

    def seal(self) -> bool:
        """Take no more members, so that the group can be completed or fail.

        Waits for those that are being added: up to three seconds, or as long as the caller's transaction lets it.

        Returns:
            False when it was sealed already.

        Raises:
            GroupNotFound: there is no such group.
            BrokerDatabaseError: the database refused, or the wait was too long; outside of a transaction no member is
                added any more all the same, and a duty seals the group.
        """
        gateway = open_caller_gateway(self.using)
        try:
            if not gateway.is_in_transaction:
                announce_seal(gateway, [self.id])
            with gateway.all_or_nothing(SEAL_TIMEOUT_MILLISECONDS):
                is_sealed = bool(seal_run_groups(gateway, [self.id]))
                if not is_sealed and find_run_group(gateway, group_id=self.id) is None:
                    raise self._describe_missing()
        except (DatabaseError, InterfaceError) as error:
            raise wrap_database_error(error, f"seal run group {self.name!r}") from error
        return is_sealed

    async def aseal(self) -> bool:
        """``seal`` for async code."""
        return await sync_to_async(self.seal, thread_sensitive=True)()

    @contextmanager
    def _reading(self) -> Iterator[CallerGateway]:
        try:
            yield open_caller_gateway(self.using)
        except (DatabaseError, InterfaceError) as error:
            raise wrap_database_error(error, f"look up run group {self.name!r}") from error

    def _describe_missing(self) -> GroupNotFound:
        return GroupNotFound(f"there is no run group {self.id}: never committed, or its history is pruned")
