"""Decide whether a job is stalled: it is due, and doesn't start although a worker has had the chance.

One reading can't show that. A job may be old because its queue was only just resumed, and a worker may be between two
jobs. So one job of each queue and job type is watched from check to check.
"""

from datetime import datetime, timedelta
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import TOLERANCE

#: Long enough for a rolling deploy to start a worker with the new code, and short enough to alert within ten minutes.
STALLED_AFTER = timedelta(minutes=5)

#: A healthy worker may not have noticed a younger job yet.
_PICKUP = timedelta(seconds=5)


class DueJob(NamedTuple):
    """A job that is due, whose lease has expired, or that workers keep postponing.

    Attributes:
        due_at: When it became available or, if it is running, when its lease expires.
        jobs: The number of similar jobs among those that were read, including this one.
        ahead: Changes when the jobs ahead of it do. ``None`` if it isn't near the head of its queue.
        is_at_limit: Whether a limit of its queue has no room.
        has_turns: Whether its queue is fair or has a limit, so that its oldest job needn't be the next to start.
        was_postponed: Whether its last snooze was the worker's decision.
        postponed_for: The ``OutcomeCause``, if that was its last execution.
        returned_at: When its last execution ended, in epoch seconds.
    """

    id: int
    state: int
    queue_id: int
    queue: str
    job_type_id: int
    job_type: str
    version: int | None
    attempt: int
    suspicion: int
    fair_tenant_id: int | None
    claim_order: datetime
    due_at: datetime
    jobs: int
    ahead: str | None
    is_at_limit: bool
    has_turns: bool
    was_postponed: bool
    postponed_for: int | None
    returned_at: float | None

    @property
    def key(self) -> str:
        return f"{self.queue_id} {self.job_type_id} {self.was_postponed:d}"


class Watch(NamedTuple):
    """What the checks have seen of a job. The times are epoch seconds.

    Attributes:
        chance_at: When a worker first had the chance to start it, while ``ahead`` was as it is now.
        is_stalled: Stays true while the workers are busy, so that the report doesn't come and go.
        understood_at: When a check last found a worker with the job's version.
        returned_at: As in ``DueJob``. If it changes, the job has run.
    """

    job_id: int
    due_at: float
    chance_at: float | None = None
    ahead: str | None = None
    is_stalled: bool = False
    understood_at: float = 0.0
    returned_at: float | None = None


def update_watch(
    watch: Watch | None, job: DueJob, now: datetime, *, had_room: bool, awaits_turn: bool, version: int | None
) -> Watch:
    """Return the watch after a check.

    Args:
        watch: The job's previous watch, or that of a job before it that ended without starting.
        had_room: Whether a worker that can take the job has had room for it.
        awaits_turn: Whether other jobs of its queue have rightly started instead. Earlier chances then don't count.
        version: The newest version of the job type among the workers, if it is known. If the job's is newer, no amount
            of room would help.
    """
    seconds = now.timestamp()
    has_returned = watch is None or job.returned_at != watch.returned_at
    if watch is None or (has_returned and not job.postponed_for):
        watch = Watch(job.id, min(job.due_at, now).timestamp())
    is_newer = version is not None and (job.version or 1) > version
    watch = watch._replace(
        job_id=job.id,
        is_stalled=watch.is_stalled and watch.job_id == job.id,
        understood_at=watch.understood_at if is_newer or version is None else seconds,
        returned_at=job.returned_at,
    )
    is_too_new = is_newer and seconds - watch.understood_at >= TOLERANCE.total_seconds()
    if awaits_turn and not (is_too_new or job.postponed_for or watch.is_stalled):
        return watch._replace(chance_at=None)
    has_chance = (has_returned and job.postponed_for) or ((had_room or is_too_new) and now - job.due_at >= _PICKUP)
    ahead = "" if job.postponed_for else job.ahead
    if watch.is_stalled or not has_chance or ahead is None:
        return watch
    if watch.chance_at is None or ahead != watch.ahead:
        return watch._replace(chance_at=seconds, ahead=ahead)
    is_old = seconds - watch.due_at >= STALLED_AFTER.total_seconds()
    return watch._replace(is_stalled=is_old and seconds - watch.chance_at >= TOLERANCE.total_seconds())
