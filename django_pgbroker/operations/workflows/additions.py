"""``ctx.add()``: add steps to the run group of a running job, each once however often the job runs."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.limits.deduplication import hash_request
from django_pgbroker.domain.progress import Position
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.domain.workflows.plan import Plan, PlanEdge, PlanGroup, PlanJob
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.workflows.canvas import Step, read_steps
from django_pgbroker.operations.workflows.planning import Planner, list_signatures
from django_pgbroker.runtime.django_internals import commit_callbacks
from django_pgbroker.runtime.key_holders import describe_request
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.workflows.plans import find_additions, lock_member
from django_pgbroker.tenancy import tenant as acting_for

_LOST = Stop(StopKind.LOST, "lease lost; nothing added")
_CANCELLED = Stop(StopKind.CANCELLED, "cancelled; nothing added")


@dataclass(eq=False)
class _Call:
    """One call of ``add()``, as an ``on_commit()`` callback. If it is rolled back, the handler may repeat it."""

    position: Position
    is_committed: bool = False

    def __call__(self) -> None:
        self.is_committed = True

    def counts(self, connection: BaseDatabaseWrapper) -> bool:
        return self.is_committed or any(each is self for _, each, _ in commit_callbacks(connection))


class Additions:
    """The steps that one attempt adds.

    The first jobs of each step depend on the adding job. So a cancellation reaches them even before they commit, and a
    retry finds the world as the first attempt did. One of these edges records the step's hash.
    """

    def __init__(self, claim: ClaimedJob, tenant: str, database: str) -> None:
        self._claim, self._tenant, self._database = claim, tenant, database
        #: How often earlier attempts added each step, and the calls that have passed it in this attempt.
        self._earlier: dict[str, int] | None = None
        self._calls: defaultdict[str, list[_Call]] = defaultdict(list)

    def add(self, values: Sequence[object], position: Position) -> None:
        """Store the new steps in the handler's transaction, or in one of their own."""
        steps = read_steps("ctx.add", values)
        if self._claim.run_group_id is None:
            raise InvalidOption(
                f"ctx.add() adds to the job's run group, but job {self._claim.id} isn't in one. Enqueue it as "
                "group(job.s(...)), or as group(job.s(...)) | next_step if a step must wait for what it adds."
            )
        gateway, call = open_caller_gateway(self._database), _Call(position)
        connection = gateway.connection
        with acting_for(self._tenant), wrapping_database_errors("add to the run group"), autocommit(connection):
            with nullcontext() if gateway.is_in_transaction else gateway.all_or_nothing(read_committed=True):
                self._store(gateway, steps, call)
            if connection.in_atomic_block:
                connection.on_commit(call)
            else:
                call()

    def _store(self, gateway: CallerGateway, steps: Sequence[Step], call: _Call) -> None:
        member = lock_member(gateway, self._claim.id, self._claim.lease_token)
        if member is None or member.is_cancelled:
            raise JobStopped(_CANCELLED if member else _LOST)
        if self._earlier is None:
            self._earlier = find_additions(gateway, self._claim.id)
        plan = Plan(self._database, self._tenant, own_group=PlanGroup(member.group_name, id=member.group_id))
        planner, edge = Planner(plan), PlanEdge(PlanJob(id=self._claim.id))
        for step in steps:
            addition = _hash_step(step, self._tenant, call.position.step)
            if addition and self._count(addition, call, gateway.connection) > self._earlier.get(addition, 0):
                start = len(plan.jobs)
                planner.add(step, (edge,))
                planner.mark(start, edge._replace(addition=addition))
        if plan.nodes:
            planner.store()

    def _count(self, addition: str, call: _Call, connection: BaseDatabaseWrapper) -> int:
        """Return how often this attempt has passed a step, including now."""
        calls = self._calls[addition]
        while calls and calls[-1] is not call and not calls[-1].counts(connection):
            calls.pop()
        if calls and calls[-1].position != call.position:
            raise Discard(
                "ctx.add() was given the same job types and arguments before and after ctx.save_cursor(). An attempt "
                "that resumes from the cursor would take the second for a repeat, and skip it. Add an argument that "
                "tells them apart, such as the cursor, or call ctx.add() inside a ctx.step()."
            )
        calls.append(call)
        return len(calls)


def _hash_step(step: Step, tenant: str, scope: str | None) -> str | None:
    """Hash the types and arguments of a step's jobs, in any order. Options such as ``run_at`` can differ in a retry."""
    requests = (describe_request(each.job_type, each.arguments, None, tenant)[0] for each, _ in list_signatures(step))
    hashes = sorted(map(hash_request, requests))
    return hash_request((scope or "", *hashes)) if hashes else None
