"""``ctx.add()``: add steps to the run group of a running job, each once however often the job runs."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass

from django.db.backends.base.base import BaseDatabaseWrapper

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

    checkpoint: object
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
        #: How often earlier attempts stored each step.
        self._earlier: dict[str, int] | None = None
        #: The calls that have stored each step in this attempt, and those that have passed it since a checkpoint.
        self._calls: defaultdict[str, tuple[list[_Call], list[_Call]]] = defaultdict(lambda: ([], []))

    def add(self, values: Sequence[object], position: Position) -> None:
        """Store the new steps in the handler's transaction, or in one of their own."""
        steps = read_steps("ctx.add", values)
        if self._claim.run_group_id is None:
            raise InvalidOption(
                f"ctx.add() adds to the job's run group, but job {self._claim.id} isn't in one. Enqueue it as "
                "group(job.s(...)), or as group(job.s(...)) | next_step if a step must wait for what it adds."
            )
        gateway, call = open_caller_gateway(self._database), _Call(position.checkpoint)
        connection = gateway.connection
        with acting_for(self._tenant), wrapping_database_errors("add to the run group"), autocommit(connection):
            with nullcontext() if gateway.is_in_transaction else gateway.all_or_nothing(read_committed=True):
                self._store(gateway, steps, position.step, call)
            if connection.in_atomic_block:
                connection.on_commit(call)
            else:
                call()

    def _store(self, gateway: CallerGateway, steps: Sequence[Step], scope: str, call: _Call) -> None:
        member = lock_member(gateway, self._claim.id, self._claim.lease_token)
        if member is None or member.is_cancelled:
            raise JobStopped(_CANCELLED if member else _LOST)
        if self._earlier is None:
            self._earlier = find_additions(gateway, self._claim.id)
        plan = Plan(self._database, self._tenant, own_group=PlanGroup(member.group_name, id=member.group_id))
        planner, edge = Planner(plan), PlanEdge(PlanJob(id=self._claim.id))
        for step in steps:
            addition = _hash_step(step, self._tenant, scope)
            if addition and self._is_new(addition, self._earlier.get(addition, 0), call, gateway.connection):
                start = len(plan.jobs)
                planner.add(step, (edge,))
                planner.mark(start, edge._replace(addition=addition))
        if plan.nodes:
            planner.store()

    def _is_new(self, addition: str, earlier: int, call: _Call, connection: BaseDatabaseWrapper) -> bool:
        """Count equal steps only between checkpoints, so that the result is the same wherever an attempt resumes."""
        stored, passed = self._calls[addition]
        for calls in (stored, passed):
            while calls and calls[-1] is not call and not calls[-1].counts(connection):
                calls.pop()
        if passed and passed[-1].checkpoint != call.checkpoint:
            passed.clear()
        passed.append(call)
        if is_new := len(passed) > earlier + len(stored):
            stored.append(call)
        return is_new


def _hash_step(step: Step, tenant: str, scope: str) -> str | None:
    """Hash the types and arguments of a step's jobs, in any order. Options such as ``run_at`` can differ in a retry."""
    requests = (describe_request(each.job_type, each.arguments, None, tenant)[0] for each, _ in list_signatures(step))
    hashes = sorted(map(hash_request, requests))
    return hash_request((scope, *hashes)) if hashes else None
