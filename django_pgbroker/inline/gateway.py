"""Stand in for the job tables: accept new jobs, answer the statements of handles, and refuse all other statements."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime, timedelta
from itertools import count
from typing import Any, NoReturn

from django.db import transaction
from django.utils.asyncio import async_unsafe

from django_pgbroker.domain import errors
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.completion import GroupCounters
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Edge, Target, TargetKind
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.plan import GENERATED_NAME, GroupSpec, Plan, PlanGroup, PlanJob
from django_pgbroker.inline.memory import MAX_KEPT, Group, Job, Node, lock, now
from django_pgbroker.inline.runner import Change, current_memory, find_runner, list_uncommitted
from django_pgbroker.operations.databases import check_alias
from django_pgbroker.operations.enqueue.deduplicate import Stored
from django_pgbroker.operations.enqueue.dependencies import check_group
from django_pgbroker.operations.enqueue.pipeline import send_job_enqueued
from django_pgbroker.operations.enqueue.plans import describe_taken_name
from django_pgbroker.store.gateway import CallerGateway, Params, Row
from django_pgbroker.store.job_queries import Run
from django_pgbroker.store.workflows.dependencies import lock_parents

# An ID that the project has saved must not lead to another job after a restart, or after a move to PostgreSQL.
_ids = count(time.time_ns() // 1_000)


def refuse(subject: str = "This operation") -> NoReturn:
    raise errors.ConfigurationError(
        f"{subject} is not available with PGBROKER['INLINE'], which stores no jobs. To use it, turn INLINE off and run "
        "a worker on PostgreSQL."
    )


def store_jobs(using: str, jobs: Sequence[NewJob], plan: Plan | None) -> Stored:
    return InlineGateway(check_alias(using)).store_jobs(jobs, plan or Plan(using, nodes=[PlanJob() for _ in jobs]))


def list_nodes() -> list[Node]:
    """Return the committed jobs and run groups, and those in this thread's open transactions, oldest first."""
    with lock:
        nodes = {key: node for change in list_uncommitted() for key, node in change.nodes.items()}
        return [node for _, node in sorted((nodes | current_memory().nodes).items())]


def _find[T: Node](kind: type[T], node_id: int | None) -> T | None:
    node = current_memory().nodes.get(node_id or 0)
    if node is None:
        node = next((each.nodes[node_id] for each in list_uncommitted() if node_id in each.nodes), None)
    return node if isinstance(node, kind) else None


def _is_sealed(group: Group) -> bool:
    return group.counters.is_sealed or any(group.id in each.sealed_ids for each in list_uncommitted())


def _make_group(group_id: int, spec: GroupSpec, parent_id: int | None) -> Group:
    counters = GroupCounters(
        group_id, spec.name, GroupState.OPEN, spec.completion.policy, spec.completion.threshold, is_sealed=False,
        fails_when_empty=spec.fails_when_empty, has_ended=False, parent_id=parent_id, culprit_id=None,
        members=0, completed=0, failed=0, cancelled=0, expired=0,
    )  # fmt: skip
    return Group(group_id, spec, parent_id, counters)


class InlineGateway(CallerGateway):
    """A method named ``_sql_<statement>`` returns the rows that the statement would return."""

    @property
    def is_in_transaction(self) -> bool:
        """Always true, so that ``wait()`` asks whether the job can finish, and ``seal()`` needs only one statement."""
        return True

    @async_unsafe  # As a query is. Async code would not see the transactions of Django's thread.
    def fetch(self, name: str, params: Params | None = None) -> list[Row]:
        answer = getattr(self, f"_sql_{name}", None) or refuse()
        with lock:
            rows: list[Row] = answer(**params or {})
        return rows

    fetch_guarded = fetch

    def execute(self, name: str, params: Params | None = None) -> int:
        refuse()

    def run_sql(self, text: str) -> list[Row]:
        refuse()

    @contextmanager
    def all_or_nothing(self, *_: Any, **__: Any) -> Iterator[None]:
        if not self.connection.settings_dict["AUTOCOMMIT"]:
            refuse("A database with AUTOCOMMIT = False")
        with transaction.atomic(using=self.alias):
            yield

    def store_jobs(self, jobs: Sequence[NewJob], plan: Plan) -> Stored:
        """Run the jobs when the caller's transaction commits, or before returning if there is none."""
        nodes, remaining, created_at = dict[int, Node](), iter(jobs), now()
        names = [node.name for node in plan.nodes if isinstance(node, PlanGroup)]
        self._check_names(plan.tenant, names)
        for group_id in plan.open_groups:
            self._check_group(group_id)
            check_group(self, plan.tenant, group_id, lock_parents(self, (), (), group_id))
        for node in plan.nodes:
            node.id, parent_id = next(_ids), node.parent.id if node.parent else None
            if isinstance(node, PlanJob):
                nodes[node.id] = self._make_job(node, next(remaining), created_at)
            elif node.spec:
                nodes[node.id] = _make_group(node.id, node.spec, parent_id)
        ids = [node.id for node in nodes.values() if isinstance(node, Job)]
        sealed = [node.id for node in nodes.values() if isinstance(node, Group) and not node.spec.is_open]
        with self.all_or_nothing():
            self.connection.on_commit(Change(nodes, sealed))
            send_job_enqueued(self.alias, jobs, ids)
        return Stored(ids, created_at=created_at)

    def _make_job(self, node: PlanJob, new: NewJob, created_at: datetime) -> Job:
        links, start, runner = new.links or NO_LINKS, new.spec.available, find_runner()
        try:
            edges = {self._check_parent(new, edge): edge for edge in links.edges}
            self._check_group(links.group_id)
        except errors.PgbrokerError as error:
            error.index = new.item
            raise
        for target, on_failure, callback, _ in node.edges:
            kind = TargetKind.JOB if isinstance(target, PlanJob) else TargetKind.GROUP
            edges[target.id or 0] = Edge(Target(kind, target.id), on_failure, callback=callback)
        run_at = start.at or created_at + timedelta(seconds=start.seconds or 0)
        state = JobState.BLOCKED if edges else JobState.SCHEDULED if run_at > created_at else JobState.PENDING
        return Job(
            node.id or 0, new, node.parent.id if node.parent else links.group_id, tuple(edges), edges,
            runner.ancestors if runner else frozenset(), created_at, run_at, state,
            addition=next((edge.addition for edge in node.edges if edge.addition), None),
        )  # fmt: skip

    def _check_names(self, tenant: str, names: Sequence[str]) -> None:
        # Generated names are unique, and a search for each group of a large workflow would be slow.
        given = Counter(name for name in names if not GENERATED_NAME.fullmatch(name))
        for name, uses in given.items():
            if uses > 1 or self._sql_find_run_group(id=None, tenant=tenant, name=name):
                raise describe_taken_name(tenant, repr(name))

    def _check_parent(self, new: NewJob, edge: Edge) -> int:
        target = edge.target
        if target.id is None:
            refuse(f"A dependency on {target}, instead of on a handle or an ID,")
        parent = _find(Job, target.id) if target.kind is TargetKind.JOB else _find(Group, target.id)
        if parent is None:
            raise errors.MissingDependency(_describe_missing(f"depends_on refers to {target}, which"))
        if new.links and parent.id == new.links.group_id:
            raise errors.SelfDependency(f"A member of {target} cannot depend on its own group.")
        return parent.id

    def _check_group(self, group_id: int | None) -> None:
        if group_id is None:
            return
        if (group := _find(Group, group_id)) is None:
            raise errors.GroupNotFound(_describe_missing(f"Run group {group_id}"))
        if _is_sealed(group):
            raise errors.GroupSealed(f"Run group {group.spec.name!r} is sealed. Add members before sealing it.")

    def _sql_find_job(self, **params: Any) -> list[Row]:
        if (job := _find(Job, params["id"])) is None:
            raise errors.JobNotFound(_describe_missing(f"Job {params['id']}"))
        error_class, message = job.error[:2] if job.error else (None, None)
        spec = job.new.spec
        return [(job.state, spec.job_type, job.result, job.reason, error_class, message, spec.tenant)]

    _sql_find_job_state = _sql_find_job

    def _sql_find_job_summaries(self, *, ids: str) -> list[Row]:
        jobs = filter(None, (_find(Job, int(each)) for each in ids.strip("{}").split(",") if each))
        return [(job.id, job.state, job.created_at, job.new.spec.job_type, job.new.spec.tenant) for job in jobs]

    def _sql_find_job_progress(self, **params: Any) -> list[Row]:
        job = _find(Job, params["id"])
        return [job.progress] if job and job.progress else []

    def _sql_find_job_history(self, **params: Any) -> list[Row]:
        if (job := _find(Job, params["id"])) is None:
            return []
        spec, runs = job.new.spec, job.runs or [Run(None, job.created_at)]
        columns = (job.state, spec.job_type, job.created_at, job.finished_at, job.reason, spec.version)
        columns_of_payload = (job.new.arguments, job.new.headers, spec.correlation_id)
        return [(*columns, *columns_of_payload, None, runs[-1].leased_at, *run) for run in runs]

    def _sql_inspect_job_visibility(self, **params: Any) -> list[Row]:
        memory = current_memory()
        job = memory.nodes.get(params["id"])
        # Only another thread can finish the job while this one waits.
        if isinstance(job, Job) and not job.state.is_finished and (find_runner() or not memory.runners):
            hint = "Use chain() or depends_on instead" if find_runner() else "Use a worker, or run_jobs() in a test"
            raise errors.CannotWait(
                f"Job {job.id} is {job.state.label}, and PGBROKER['INLINE'] cannot run it while you wait. {hint}."
            )
        return [(job is None, "read committed")]

    def _sql_find_tagged_jobs(self, *, tag: str, tenant: str | None, most: int | None) -> list[Row]:
        jobs = (each for each in reversed(list_nodes()) if isinstance(each, Job) and tag in each.new.tags)
        return [(job.id,) for job in jobs if tenant in (None, job.new.spec.tenant)][:most]

    def _sql_lock_member(self, **params: Any) -> list[Row]:
        job = _find(Job, params["id"])
        group = _find(Group, job.group_id if job else None)
        while group and group.spec.is_chain:
            group = _find(Group, group.group_id)
        return [(False, group.id, group.spec.name)] if group else []

    def _sql_find_additions(self, **params: Any) -> list[Row]:
        job = _find(Job, params["id"])
        dependents = filter(None, (_find(Job, each) for each in job.dependents)) if job else ()
        return list(Counter(each.addition for each in dependents if each.addition).items())

    def _sql_lock_parents(self, *, group_id: int | None, **_: Any) -> list[Row]:
        group = _find(Group, group_id)
        return [(group.id, group.spec.name, group.spec.tenant) if group and not _is_sealed(group) else (None,) * 3]

    def _sql_seal_run_groups(self, *, ids: str, is_cancel: bool, **_: Any) -> list[Row]:
        group = refuse() if is_cancel else _find(Group, int(ids.strip("{}")))
        if group is None or _is_sealed(group):
            return []
        self.connection.on_commit(Change({}, [group.id]))
        return [(group.id,)]

    def _sql_find_run_group(self, **params: Any) -> list[Row]:
        return [(*row[:3], None, None) for row in self._sql_find_run_groups(**params)]

    def _sql_find_run_groups(self, *, name: str | None, tenant: str | None, **params: Any) -> list[Row]:
        candidates = list_nodes() if name else [_find(Group, params["id"])]
        return [
            (each.id, each.spec.name, each.spec.tenant, each.counters.state, _is_sealed(each), False)
            for each in candidates
            if isinstance(each, Group) and name in (None, each.spec.name) and tenant in (None, each.spec.tenant)
        ]

    def _sql_count_group_jobs(self, *, ids: str, **_: Any) -> list[Row]:
        if (top := _find(Group, int(ids.strip("{}")))) is None:
            return []
        groups, members = {top.id: top}, set(top.members)
        for node in list_nodes():
            if node.group_id in groups:
                members.add(node.id)
                if isinstance(node, Group):
                    groups[node.id] = node
                    members.update(node.members)
        counts = [each.counters for each in groups.values()]
        nested = Counter(each.state for each in counts[1:])
        jobs = (
            len(members) - nested.total(),
            sum(each.completed for each in counts) - nested[GroupState.COMPLETED],
            sum(each.failed for each in counts) - nested[GroupState.FAILED],
            sum(each.cancelled for each in counts),
        )
        root_cause_id = next((each.culprit_id for each in counts if each.culprit_id), None)
        is_sealed = all(map(_is_sealed, groups.values()))
        return [(top.id, *jobs, 0, root_cause_id, True, top.counters.members, is_sealed, False)]

    def _sql_find_parent_results(self, *, group_id: int, **_: Any) -> list[Row]:
        memory = current_memory()
        return list(memory.list_results(group_id)) if group_id in memory.nodes else []


def _describe_missing(subject: str) -> str:
    return (
        f"{subject} does not exist in this process. With PGBROKER['INLINE'], a process only knows the last "
        f"{MAX_KEPT:,} jobs that it has committed. To keep jobs, use a worker on PostgreSQL."
    )
