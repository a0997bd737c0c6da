"""Run a chunked handler once for several claims, and judge each. Called in the slots by way of the executor."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.stops import Stop
from django_pgbroker.domain.verdicts import interrupt
from django_pgbroker.worker.handlers.chunk import ChunkJob
from django_pgbroker.worker.handlers.hygiene import OpenTransaction


@dataclass(frozen=True)
class ChunkJudge:
    """Judges the jobs of one call.

    Args:
        judge_value: the verdict of a claim whose job came to this value.
        judge_error: the verdict of a claim whose job came to this error.
        find_stop: why a claim must end, if it must.
        most_interruptions: as ``verdicts.interrupt`` takes it.
    """

    judge_value: Callable[[ClaimedJob, object], Verdict]
    judge_error: Callable[[ClaimedJob, BaseException], Verdict]
    find_stop: Callable[[int], Stop | None]
    most_interruptions: int | None

    def judge(self, jobs: Iterable[ChunkJob], raised: BaseException | None) -> list[Verdict]:
        """One verdict for each job, by what the handler decided, and else by how it ended.

        Args:
            jobs: of the call.
            raised: what the handler raised, if it did.
        """
        jobs = list(jobs)
        stops = [stop for job in jobs if (stop := self.find_stop(job.claim.lease_token))]
        return [self._judge_safely(job, raised, stops) for job in jobs]

    def _judge_safely(self, job: ChunkJob, raised: BaseException | None, stops: Sequence[Stop]) -> Verdict:
        """What was given as a result or an error may raise when it is looked at, which is no business of the others."""
        try:
            return self._judge_one(job, raised, stops)
        except BaseException as error:
            return self.judge_error(job.claim, error)

    def _judge_one(self, job: ChunkJob, raised: BaseException | None, stops: Sequence[Stop]) -> Verdict:
        if isinstance(raised, OpenTransaction):
            # what the handler wrote for any of them is rolled back
            return self.judge_error(job.claim, raised)
        if job.error is not None:
            return self.judge_error(job.claim, job.error)
        if job.is_decided or raised is None:
            return self.judge_value(job.claim, job.result)
        if stops and self.find_stop(job.claim.lease_token) is None:
            # a stop is for one job; the others of its chunk come again, as if their worker had gone
            reason = f"another job in the chunk was stopped: {stops[0].reason}"
            return interrupt(job.claim, reason, self.most_interruptions)
        return self.judge_error(job.claim, raised)
