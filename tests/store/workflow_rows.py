"""Build dependencies and run groups with plain SQL, and read back their state."""

from typing import Any

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, CompletionPolicy, GroupState, OnFailure
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.workflows.dependents import (
    UpdateResult,
    fail_overdue_edges,
    merge_results,
    process_dependency_updates,
)
from django_pgbroker.store.workflows.run_groups import AggregationResult, aggregate_groups
from tests.maintenance.rows import Rows
from tests.store.jobs import JobRows

#: More rounds than any of these tests needs.
_MAX_ROUNDS = 10_000


class WorkflowRows(JobRows):
    """A job helper that also builds dependencies and run groups."""

    def __init__(self, rows: Rows) -> None:
        super().__init__(rows)

    def child(self, *parents: int, group: int | None = None, due_in: float = -60, **edge: Any) -> int:
        """Create a blocked job that depends on each of ``parents``."""
        job_id = self.job(JobState.BLOCKED, due_in=due_in)
        for parent in parents:
            self.edge(job_id, job=parent, **edge)
        if group is not None:
            self.join_group(job_id, group)
        return job_id

    def edge(
        self,
        child: int,
        *,
        job: int | None = None,
        group: int | None = None,
        signal: str | None = None,
        callback: Callback | None = None,
        on_failure: OnFailure = OnFailure.CANCEL,
        deadline_in: float | None = None,
        reason: str | None = None,
    ) -> int:
        """Add a dependency to ``child`` and block it."""
        self.rows.run("update pgbroker.job set state = 3, unmet = unmet + 1 where id = %s", child)
        return int(
            self.rows.one(
                "insert into pgbroker.job_dependency (job_id, depends_on_job_id, depends_on_group_id, signal, callback,"
                " on_failure, deadline_at, reason, tenant_id)"
                " select %s, %s, %s, %s, %s, %s, now() + %s::float8 * interval '1 s', %s, min(id) from pgbroker.tenant"
                " returning id",
                child, job, group, signal, callback, int(on_failure), deadline_in, reason,
            )
        )  # fmt: skip

    def group(
        self,
        name: str = "daily",
        *,
        members: int = 0,
        policy: CompletionPolicy = CompletionPolicy.ALL,
        threshold: float | None = None,
        sealed: bool = True,
        parent: int | None = None,
        fails_when_empty: bool = False,
    ) -> int:
        """Create a run group. Members are counted through deltas as they join."""
        group_id = int(
            self.rows.one(
                "insert into pgbroker.run_group (tenant_id, name, completion_policy, threshold, sealed_at, parent_id,"
                " fails_when_empty, member_count) select min(id), %s, %s, %s, case when %s then now() end, %s, %s, %s"
                " from pgbroker.tenant returning id",
                name, int(policy), threshold, sealed, parent, fails_when_empty, members,
            )
        )  # fmt: skip
        self.delta(group_id)
        if parent is not None:
            self.delta(parent, members=1)
        return group_id

    def join_group(self, job_id: int, group_id: int) -> int:
        self.rows.run("update pgbroker.job set run_group_id = %s where id = %s", group_id, job_id)
        self.delta(group_id, members=1)
        return job_id

    def member(self, group_id: int, state: JobState = JobState.PENDING, **options: Any) -> int:
        return self.join_group(self.job(state, **options), group_id)

    def delta(self, group_id: int, **counts: int) -> None:
        values = {"members": 0, "completed": 0, "failed": 0, "cancelled": 0, "expired": 0, **counts}
        self.rows.run(
            "insert into pgbroker.run_group_delta (run_group_id, members, completed, failed, cancelled, expired)"
            " values (%s, %s, %s, %s, %s, %s)",
            group_id, *values.values(),
        )  # fmt: skip

    def end(self, job_id: int, state: JobState = JobState.DEAD, *, record_finished_parent: bool = True) -> int:
        """Archive the job in the given state, as an acknowledgement would."""
        self.rows.run(
            """
            with ended as (delete from pgbroker.job where id = %s returning *),
            payload as (delete from pgbroker.job_payload where job_id = %s),
            grouped as (
                insert into pgbroker.run_group_delta (run_group_id, completed, failed, cancelled, expired, culprit_id)
                select run_group_id, (%s = 10)::int, (%s = 13)::int, (%s = 11)::int, (%s = 12)::int,
                    case when %s > 10 then id end
                from ended where run_group_id is not null
            ),
            told as (insert into pgbroker.parent_ending (job_id) select id from ended where %s)
            insert into pgbroker.archived_job (
                id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, finished_at, state,
                priority, attempt, max_attempts, deaths, interruptions, version, arguments
            )
            select id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, now(), %s, priority,
                attempt, max_attempts, deaths, interruptions, 1, '{}'
            from ended
            """,
            job_id, job_id, *[int(state)] * 5, record_finished_parent, int(state),
        )  # fmt: skip
        return job_id

    def kill(self, job_id: int) -> int:
        """Make the job a dead letter. Its dependents aren't updated yet."""
        return self.end(job_id, JobState.DEAD)

    def state(self, job_id: int) -> JobState | None:
        return self.rows.state_of(job_id)

    def states(self, *job_ids: int) -> list[JobState | None]:
        return [self.state(job_id) for job_id in job_ids]

    def unmet(self, job_id: int) -> int:
        return int(self.live(job_id)["unmet"])

    def edges(self, job_id: int) -> list[tuple[bool, bool, str | None]]:
        """Return (satisfied, failed, reason) for each dependency of the job."""
        return list(
            self.rows.gateway.connection.execute(
                "select satisfied, failed_at is not null, reason from pgbroker.job_dependency where job_id = %s"
                " order by id",
                [job_id],
            )
        )  # type: ignore[arg-type]

    def notices(self) -> int:
        return int(self.rows.one("select count(*) from pgbroker.parent_ending"))

    def deltas(self) -> int:
        return int(self.rows.one("select count(*) from pgbroker.run_group_delta"))

    def group_row(self, group_id: int) -> dict[str, Any]:
        return self._read("select to_jsonb(row) from pgbroker.run_group as row where id = %s", group_id)

    def group_ids(self) -> list[int]:
        return [row[0] for row in self.rows.gateway.connection.execute("select id from pgbroker.run_group order by id")]

    def group_state(self, group_id: int) -> GroupState:
        return GroupState(self.group_row(group_id)["state"])

    def update_dependents(self, gateway: Gateway, batch: int = 100) -> UpdateResult:
        """Update dependents until there is no more work, with one transaction per batch."""
        done = []
        for _ in range(_MAX_ROUNDS):
            with gateway.transaction():
                done.append(process_dependency_updates(gateway, batch))
                done.append(fail_overdue_edges(gateway, batch))
            if not any(each.has_more for each in done[-2:]):
                return merge_results(done)
        raise AssertionError("updating dependents didn't finish")

    def aggregate(self, gateway: Gateway, *ids: int) -> AggregationResult:
        with gateway.transaction():
            return aggregate_groups(gateway, ids)
