"""Helpers that create jobs, claim them and read their rows, for the store tests."""

from typing import Any

from django_pgbroker.domain.records import AttemptResult, ClaimedJob, ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.gateway import Gateway
from tests.maintenance.rows import Rows

ERROR = ErrorRecord("builtins.ValueError", 'no "such" order \\ {7}', "Traceback …\nValueError", -42)

#: The (outcome, next state) pairs that a worker can report.
OUTCOMES = [
    (Outcome.RELEASED, JobState.PENDING),
    (Outcome.COMPLETED, JobState.COMPLETED),
    (Outcome.FAILED, JobState.PENDING),
    (Outcome.FAILED, JobState.SCHEDULED),
    (Outcome.FAILED, JobState.DEAD),
    (Outcome.TIMED_OUT, JobState.SCHEDULED),
    (Outcome.TIMED_OUT, JobState.DEAD),
    (Outcome.SNOOZED, JobState.SCHEDULED),
    (Outcome.CANCELLED, JobState.CANCELLED),
    (Outcome.LOST, JobState.SCHEDULED),
    (Outcome.LOST, JobState.DEAD),
    (Outcome.INTERRUPTED, JobState.PENDING),
]


class JobRows:
    """Creates, claims and reads jobs of one queue and job type."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.queue = rows.queue()
        self.job_type = rows.job_type()

    def job(self, state: JobState = JobState.PENDING, **options: Any) -> int:
        return self.rows.job(self.queue, state, job_type_id=self.job_type, **options)

    def fill(self, count: int, state: JobState = JobState.PENDING, *, spread_seconds: float = 0.001) -> None:
        """Insert ``count`` jobs, due ``spread_seconds`` apart and all in the past."""
        self.rows.run(
            """
            with new as (
                insert into pgbroker.job (
                    tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order
                )
                select (select min(id) from pgbroker.tenant), %s, %s, %s, now(), at, at
                from generate_series(1, %s) as number
                cross join lateral (select now() - interval '1 day' + number * %s * interval '1 s') as due (at)
                returning id
            )
            insert into pgbroker.job_payload (job_id, arguments) select id, '{"order_id": 7}' from new
            """,
            self.queue, self.job_type, int(state), count, spread_seconds,
        )  # fmt: skip

    def claim(self, gateway: Gateway, batch: int = 10, **options: Any) -> list[ClaimedJob]:
        given = {"job_type_ids": [self.job_type], "lease_seconds": 60, "worker_id": 1, **options}
        return claim_jobs(gateway, queue_id=self.queue, batch=batch, **given)

    def claim_one(self, gateway: Gateway, **options: Any) -> ClaimedJob:
        self.job(**options)
        [claim] = self.claim(gateway, 1)
        return claim

    def expire_leases(self, *claims: ClaimedJob) -> None:
        """Expire the leases of these claims."""
        self.rows.run(
            "update pgbroker.job set lease_expires_at = now() - interval '1 s' where id = any(%s)",
            [claim.id for claim in claims],
        )

    def live(self, job_id: int) -> dict[str, Any]:
        """Return the job's row in the live table, or an empty dict."""
        return self._read("select to_jsonb(job) from pgbroker.job where id = %s", job_id)

    def archived(self, job_id: int) -> dict[str, Any]:
        """Return the job's row in the archive, or an empty dict."""
        return self._read("select to_jsonb(row) from pgbroker.archived_job as row where id = %s", job_id)

    def executions(self, job_id: int) -> list[dict[str, Any]]:
        found = self.rows.gateway.connection.execute(
            "select to_jsonb(row) from pgbroker.execution as row where job_id = %s order by lease_token", [job_id]
        )
        return [row for (row,) in found]

    def _read(self, text: str, job_id: int) -> dict[str, Any]:
        return dict(self.rows.one(text, job_id) or {})

    def snapshot(self) -> list[Any]:
        """Return all rows that finishing a claim could write, to check that nothing has changed."""
        tables = (
            "job",
            "job_payload",
            "archived_job",
            "execution",
            "stat_minute",
            "job_dependency",
            "job_progress",
            "job_step",
        )
        return [
            self.rows.one(f"select coalesce(jsonb_agg(row order by row::text), '[]') from pgbroker.{table} as row")
            for table in tables
        ]


def result(claim: ClaimedJob, outcome: Outcome, next_state: JobState, **fields: Any) -> AttemptResult:
    """Build an execution result for the claim. Failures and timeouts include an error."""
    given: dict[str, Any] = {"delay_seconds": 30.0 if next_state is JobState.SCHEDULED else 0.0}
    if outcome in {Outcome.FAILED, Outcome.TIMED_OUT}:
        given["error"] = ERROR
    return AttemptResult(
        claim.id, claim.lease_token, outcome, next_state, **{**given, "run_microseconds": 1500, **fields}
    )


def completed(claim: ClaimedJob, **fields: Any) -> AttemptResult:
    return result(claim, Outcome.COMPLETED, JobState.COMPLETED, **fields)
