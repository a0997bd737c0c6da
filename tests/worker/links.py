"""A fake job link for running handlers without a worker."""

from collections.abc import Collection
from datetime import datetime

from django_pgbroker.domain.progress import Progress, ProgressReport
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop, StopKind
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.link import JobLink
from django_pgbroker.worker.handlers.steps import StepStore

DRAINING = Stop(StopKind.DRAINING, "the test ends")


class FakeLink(JobLink):
    """Records heartbeats and progress, and asks claims with the lease tokens in ``stopping`` to stop."""

    def __init__(self, stopping: Collection[int] = (), stop: Stop = DRAINING) -> None:
        self.stopping = stopping
        self.stop = stop
        self.heartbeats: list[int] = []
        self.reports: list[ProgressReport] = []

    def find_stop(self, lease_token: int) -> Stop | None:
        return self.stop if lease_token in self.stopping else None

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return None

    def beat(self, lease_token: int) -> None:
        self.heartbeats.append(lease_token)

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        self.reports.append(ProgressReport(job_id, lease_token, progress))

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        self.reports.append(ProgressReport(job_id, lease_token, None))


def make_fake_context(claim: ClaimedJob) -> JobContext:
    """Return the context that the claim's handler would receive."""
    link = FakeLink()

    def make_step_store(claim: ClaimedJob) -> StepStore:
        return StepStore(claim.id, claim.lease_token, link, "default", 65_536)

    return JobContext(
        claim, "tests.fetch", "default", "acme", link=link, make_step_store=make_step_store, database="default"
    )
