"""Turn chains, groups and chords into a flat plan, and store it. Nothing here recurses."""

from collections.abc import Generator, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace
from typing import Any, NamedTuple
from uuid import uuid4

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ForeignDependency, InvalidOption
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.domain.workflows.dependencies import MAX_EDGES, NO_LINKS, read_failure_policy, read_links
from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.domain.workflows.plan import GroupSpec, Plan, PlanEdge, PlanGroup, PlanJob
from django_pgbroker.domain.workflows.plan_names import PlanNames
from django_pgbroker.operations.databases import alias_for_tenant, is_same_database, open_caller_gateway
from django_pgbroker.operations.enqueue.pipeline import committing_with_receivers, run_pipeline
from django_pgbroker.operations.enqueue.prepare import NO_ARGUMENTS, prepare_job, resolve_options
from django_pgbroker.operations.enqueue.routing import choose_workflow_connection
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Signature
from django_pgbroker.operations.workflows.canvas import Chain, Group, Step
from django_pgbroker.operations.workflows.group_options import check_same_database, read_group
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.signals import job_enqueued
from django_pgbroker.tenancy import choose_tenant, require_tenant

type Edges = tuple[PlanEdge, ...]
type Node = PlanJob | PlanGroup


class _Place(NamedTuple):
    """Where a step goes. Its first jobs depend on ``after``, and it becomes a member of ``within``.

    ``tenant`` is that of the enclosing group, even for a callback, which isn't a member.
    """

    after: Edges = ()
    within: PlanGroup | None = None
    tenant: str | None = None


#: Yields the steps inside a step. For each it receives, and finally it returns, the nodes that a next step waits for.
type _Visit = Generator[tuple[Step, _Place], tuple[Node, ...], tuple[Node, ...]]


def enqueue_workflow(step: Step, using: str | None) -> JobHandle[Any] | RunGroupHandle:
    """Store a whole workflow, and return the handle of its last job or run group."""
    planner = Planner(Plan(using or _choose_database(step)))
    last = planner.add(step)
    planner.store()
    assert last.id is not None
    if isinstance(last, PlanJob):
        return JobHandle(last.id, planner.plan.using)
    return RunGroupHandle(last.id, last.name, planner.plan.tenant, planner.plan.using)


def open_run_group(
    using: str, spec: GroupSpec, callbacks: Mapping[Callback, Signature], headers: Mapping[str, Any] = NO_ARGUMENTS
) -> RunGroupHandle:
    """Store an unsealed run group and its callbacks, which get our own ``headers``."""
    planner = Planner(Plan(using), headers)
    group = planner.add_group(spec._replace(is_open=True), None, callbacks)
    require_tenant(spec.tenant)
    planner.store()
    assert group.id is not None
    return RunGroupHandle(group.id, spec.name, spec.tenant, using)


class Planner:
    """Validates steps and collects their nodes in ``plan``, without a query."""

    def __init__(self, plan: Plan, own_headers: Mapping[str, Any] = NO_ARGUMENTS) -> None:
        self.plan = plan
        self._own_headers = own_headers
        self._jobs: list[NewJob] = []
        #: The number of jobs so far that aren't callbacks.
        self._steps = 0
        self._last_is_group: dict[PlanGroup, bool] = {}
        self._names = PlanNames()

    def add(self, step: Step, after: Edges = ()) -> Node:
        """Add a step, to the plan's ``own_group`` if it has one, and return its last node."""
        place = _Place(after, self.plan.own_group, self.plan.tenant or None)
        visits: list[_Visit] = []
        while True:
            last: Any = None
            if isinstance(step, Signature):
                self._steps += 1
                last = (self._add_job(step, place),)
            else:
                visits.append(self._visit(step, place))
            while visits:
                try:
                    step, place = visits[-1].send(last)
                    break
                except StopIteration as end:
                    visits.pop()
                    last = end.value
            else:
                node: Node = last[-1]
                return node

    def mark(self, start: int, edge: PlanEdge) -> None:
        """Replace the first edge to ``edge.target`` among the jobs from position ``start``, or add it to the first."""
        for job in self.plan.jobs[start:]:
            if job.edges and job.edges[0].target is edge.target:
                job.edges = (job.edges[0]._replace(addition=edge.addition), *job.edges[1:])
                return
        first, new = self.plan.jobs[start], self._jobs[start]
        first.edges += (edge,)
        self._jobs[start] = new._replace(spec=new.spec._replace(unmet=len(first.edges)))

    def store(self) -> None:
        """Store all nodes or none, and set their IDs."""
        has_receivers = bool(job_enqueued.receivers)
        with committing_with_receivers(open_caller_gateway(self.plan.using)) if has_receivers else nullcontext():
            run_pipeline(self._jobs, is_project_call=True, plan=self.plan)

    def _visit(self, step: Step, place: _Place) -> _Visit:
        if isinstance(step, Group):
            return self._visit_group(step, place)
        assert not isinstance(step, Signature)
        steps = step.steps if isinstance(step, Chain) else (step.header, step.body)
        return self._visit_in_order(steps, step.on_failure, place)

    def _visit_in_order(self, steps: tuple[Step, ...], on_failure: str, place: _Place) -> _Visit:
        """In a group, the steps form a nested group. With ``release``, only the last one decides its outcome."""
        (after, within, tenant), policy, own = place, read_failure_policy(on_failure), None
        inner = within
        if within is not None and len(steps) > 1:
            within = inner = own = self._add_chain(within, tenant, "all")
            if policy is OnFailure.RELEASE:
                inner = self._add_chain(own, tenant, "all_finished")
        ends: tuple[Node, ...] = ()
        for number, step in enumerate(steps, 1):
            before = self._steps
            edges = (*after, *(PlanEdge(each, policy) for each in ends))
            last = yield step, _Place(edges, within if number == len(steps) else inner, tenant)
            # A group without jobs completes immediately, so the next step must also wait for the step before it.
            after, ends = ((), last) if self._steps > before else (after, ends + last)
            if len(ends) > MAX_EDGES:
                raise InvalidOption(f"A chain can have at most {MAX_EDGES:,} empty groups in a row. Leave them out.")
        return (own,) if own else ends

    def _add_chain(self, parent: PlanGroup, tenant: str | None, completion: str) -> PlanGroup:
        spec = read_group(f"chain:{uuid4()}", completion, tenant=tenant)
        return self.add_group(spec._replace(is_chain=True), parent, {})

    def _visit_group(self, step: Group, place: _Place) -> _Visit:
        after, parent, tenant = place
        options = step.group_options
        if (given := options.get("parent")) is None:
            options["tenant"] = options.get("tenant") or tenant
        elif parent is not None:
            raise InvalidOption(
                "A nested group() cannot set parent= because the enclosing group() is its parent. Remove parent=."
            )
        spec = read_group(f"group:{uuid4()}" if step.name is None else step.name, **options)
        if given is not None:
            check_same_database(self.plan.using, given)
        group = self.add_group(spec, parent, step.callbacks)
        if step.on_failure is not None:
            after = tuple(edge._replace(on_failure=read_failure_policy(step.on_failure)) for edge in after)
        place = _Place(after, group, spec.tenant)
        for each in step.steps:
            yield each, place
        return (group,)

    def add_group(
        self, spec: GroupSpec, parent: PlanGroup | None, callbacks: Mapping[Callback, Signature]
    ) -> PlanGroup:
        """Add a run group without its members. Its parent is a node of the plan, or an open group in ``spec``."""
        self._check_tenant(spec.tenant, "run group", spec.name)
        if spec.parent_id is not None:
            parent = self.plan.open_groups.setdefault(spec.parent_id, PlanGroup("", id=spec.parent_id))
        if parent is not None:
            parent.members += 1
        self.plan.nodes.append(group := PlanGroup(spec.name, spec, parent, rank=self._rank(parent, is_group=True)))
        self._names.add_group(group)
        for outcome, signature in callbacks.items():
            if signature.using and not is_same_database(self.plan.using, signature.using):
                raise ForeignDependency(
                    f"Run group {spec.name!r} is in database {self.plan.using!r}, but its callback has "
                    f"using={signature.using!r}. Remove using= from the callback."
                )
            self._add_job(signature, _Place((PlanEdge(group, callback=outcome),), None, spec.tenant))
        return group

    def _add_job(self, step: Signature[Any], place: _Place) -> PlanJob:
        plan, options, (after, within, tenant) = self.plan, step.options, place
        if within is not None and options.group is not None:
            raise InvalidOption(
                "A step of group() cannot set group= because it already belongs to that run group. Remove group=."
            )
        own = None if options is NO_OPTIONS else read_links(options, is_member=within is not None)
        node = PlanJob(within, after, self._rank(within, is_group=False))
        links = self._names.add_job(node, own, getattr(within or options.group, "name", None)) if own else NO_LINKS
        links = links if links.tenant or not tenant else links._replace(tenant=tenant)
        job = prepare_job(step.job_type, step.arguments, options, plan.using, links, own_headers=self._own_headers)
        self._check_tenant(job.spec.tenant, "a job of type", job.spec.job_type)
        self._jobs.append(job._replace(spec=job.spec._replace(unmet=len(after))) if after else job)
        if within is not None:
            within.members += own is None  # A job with links of its own is counted when they are stored.
        plan.nodes.append(node)
        plan.jobs.append(node)
        return node

    def _rank(self, parent: PlanGroup | None, *, is_group: bool) -> int:
        if parent is not None:
            self.plan.rank += self._last_is_group.get(parent, is_group) != is_group
            self._last_is_group[parent] = is_group
        return self.plan.rank

    def _check_tenant(self, tenant: str, kind: str, name: str) -> None:
        self.plan.tenant = self.plan.tenant or tenant
        if tenant != self.plan.tenant:
            raise ForeignDependency(
                f"The workflow belongs to tenant {self.plan.tenant!r}, but {kind} {name!r} in it belongs to "
                f"{tenant!r}. Dependencies and run groups cannot cross tenants. Pass tenant={self.plan.tenant!r}."
            )


def list_signatures(step: Step) -> Iterator[tuple[Signature[Any], str | None]]:
    """Yield all jobs of a step, including callbacks, each with the tenant that a group around it names."""
    remaining: list[tuple[Step, str | None]] = [(step, None)]
    while remaining:
        step, tenant = remaining.pop()
        if isinstance(step, Signature):
            yield step, tenant
        elif isinstance(step, Group):
            parts = (*step.steps, *step.callbacks.values())
            remaining += [(part, step.tenant or tenant) for part in reversed(parts)]
        else:
            parts = step.steps if isinstance(step, Chain) else (step.header, step.body)
            remaining += [(part, tenant) for part in reversed(parts)]


def _choose_database(step: Step) -> str:
    """Return the database of the workflow's first job."""
    settings = get_settings()
    if not settings.has_several_databases:
        return settings.database_of(settings.default_queue)
    alias = alias_for_tenant(choose_tenant(step.tenant if isinstance(step, Group) else None))
    for first, tenant in list_signatures(step):
        options = replace(first.options, tenant=first.options.tenant or getattr(first.options.group, "tenant", tenant))
        alias = settings.database_of(resolve_options(first.job_type, options, settings).queue)
        break
    return choose_workflow_connection(alias, "A workflow")
