"""Decide when to poll a queue that several workers share, and for how many jobs. A chunk counts as one job.

A worker polls for one of five reasons: it has a ``role``, it owns the ``timer``, it follows a ``stream``, it has
planned a claim (as for a backlog or a rate limit's next token), or a check is due. The checks are the safety net. They
follow every notification and every ``handover``, so a wrong guess or a failed worker only delays a job.
"""

import math
import random
from collections.abc import Callable
from typing import NamedTuple

from django_pgbroker.worker.fetching.schedule import PollSchedule, Share
from django_pgbroker.worker.waking.handover import GRACE_SECONDS, Handover, Leftover
from django_pgbroker.worker.waking.role import Role, State
from django_pgbroker.worker.waking.stream import Stream
from django_pgbroker.worker.waking.timer import Alarm, Timer

#: Every worker with room checks this long after a notification or a due time, in case the responder has failed. It may
#: then wait for ``GRACE_SECONDS`` for helpers that have failed too, so the sum must stay below a second.
STANDBY_SECONDS = (0.55, 0.7)


class Requests(NamedTuple):
    """What to tell the other workers: what this one has left, and the seconds until a timer is needed."""

    leftover: Leftover
    timer_seconds: float | None


class SharedSchedule(PollSchedule):
    """At ``claim_at``, which is for backlogs and limits, it still claims all the jobs that fit.

    ``count_others`` returns how many other workers have a free slot.
    """

    def __init__(self, alone: PollSchedule, count_others: Callable[[], int]) -> None:
        super().__init__(alone.min_seconds, alone.max_seconds)
        self.claim_at, self.interval, self.is_woken = alone.claim_at, alone.interval, alone.is_woken
        self._count_others = count_others
        # Workers differ in this, so that the first one's check usually makes the others' find nothing.
        self._standby_seconds = random.uniform(*STANDBY_SECONDS)  # noqa: S311 - no secret
        self._role = Role(State.RESPONDING if alone.is_woken else State.STANDBY)
        self._timer = Timer()
        self._stream = Stream()
        self._handover = Handover()

    @property
    def is_assigned(self) -> bool:
        return self._role.is_assigned

    @property
    def expects_one_job(self) -> bool:
        return self._role.expects_one_job

    @property
    def responds_at(self) -> float:
        return self._timer.responds_at

    @property
    def next_poll_at(self) -> float:
        if self._role.state is not State.STANDBY:
            return self._backs_off_until  # As soon as it may.
        at = min(self.claim_at, self._check_at, self._timer.responds_at, self._stream.follows_at)
        return max(at, self._backs_off_until)

    def needs_check(self, now: float, *, may_be_early: bool = False) -> bool:
        return self._role.state is not State.CLAIMING and super().needs_check(now, may_be_early=may_be_early)

    # -------------------------------------------------------------------------------------------- roles

    def wake(self, now: float, *, is_notified: bool) -> None:
        """Respond to at least one new job."""
        was_on_standby = self._role.state is State.STANDBY
        self.assign(State.RESPONDING, now, self._role.share.jobs + 1)
        if is_notified and was_on_standby and self._stream.is_flowing:
            self._role.decide(self._stream.share)

    def assign(self, state: State, now: float, jobs: int = 0) -> None:
        """Record a notification, and the role that it gives this worker."""
        self._stream.learn_notification(now)
        self._stand_by(now)
        if state is not State.STANDBY:
            self._role.assign(state, jobs)
            self.is_woken = True

    def expect_share(self, share: Share, now: float) -> None:
        """A worker that has a role must check anyway, which counts these jobs too."""
        if self._role.state is State.STANDBY:
            self._role.decide(share)

    def expect_more(self, now: float) -> None:
        """Don't check for it here: the job that is about to start could block or kill this worker first."""
        self._handover.request_responder()

    def clear_role(self) -> None:
        self._role, self.is_woken = Role(), False

    def _stand_by(self, since: float) -> None:
        """Check later that the responder has claimed the jobs from this time."""
        self._check_by(since + self._standby_seconds)

    def _check_by(self, at: float) -> None:
        self._check_at = min(self._check_at, at)

    # -------------------------------------------------------------------------------------------- times

    def expect(self, due_at: float) -> None:
        self._timer.learn(due_at)
        self._stand_by(due_at)

    def set_timer(self, due_at: float, now: float, *, is_own: bool) -> None:
        self.advance(now)
        if self._timer.set(Alarm(due_at, is_own)):
            self._stand_by(due_at)

    def advance(self, now: float) -> None:
        """Turn the times that have come into a role."""
        if alarm := self._timer.take_due(now):
            self.assign(State.RESPONDING if alarm.is_own else State.STANDBY, alarm.at)
        if share := self._stream.take_due(now):
            self.expect_share(share, now)

    def regroup(self, now: float) -> None:
        """Record that workers have joined or left. One that has left may have had the timer, or a job to claim."""
        self._timer.forget_other_owners()
        self._stand_by(now)

    # -------------------------------------------------------------------------------------------- checks

    def learn_check(self, jobs: int, since: float, now: float, *, held: int, jitter: float) -> None:
        """A check completes the role. If it has found jobs, a claim may follow."""
        role = self._role
        self.clear_role()
        self._plan_check(now, jitter)
        if role.state is State.RESPONDING:
            self._stream.learn_count(jobs)
        self._handover.learn_check(jobs, since)
        if jobs:
            self._choose_share(role, jobs, since, now, held)
            self._check_by(self._handover.deadline)

    def _choose_share(self, role: Role, jobs: int, since: float, now: float, held: int) -> None:
        if now >= self._handover.deadline:
            # No helper has claimed the jobs that this worker left, so it takes all that fit.
            self._handover.end_grace()
            self.claim_at = now
        elif role.state is State.STANDBY and self._stream.is_notified(now) and now - since < GRACE_SECONDS:
            # The jobs are so new that their responder is probably about to claim them.
            self._stand_by(since)
        elif role.state is State.HELPING:
            # The responder has divided the jobs. The rest are for other helpers, who can fail too.
            self._role.decide(Share(min(role.share.jobs, jobs)))
            if jobs > role.share.jobs:
                self._handover.start_grace(now)
            else:
                self._handover.end_grace()
        else:
            self._role.decide(role.divide(jobs, held=held, others=self._count_others()))

    # -------------------------------------------------------------------------------------------- claims

    def begin_claim(self, now: float, *, skips_check: bool = False) -> Share | None:
        has_share = self.claim_at > now and (skips_check or self._role.state is State.CLAIMING)
        share = self._role.share if has_share else None
        self.clear_role()
        if not has_share and self._check_at <= now:  # A claim of all that fits replaces the check.
            self._plan_check(now, random.random())  # noqa: S311 - no secret
            if self._stream.is_notified(now):  # Unlike the check, the claim may skip scheduled jobs.
                self._stand_by(now)
        return share

    def learn_claim(
        self, share: Share | None, found: int, now: float, *, was_woken: bool, is_full: bool, must_repeat: bool
    ) -> None:
        may_have_more = is_full or must_repeat
        if share is None:
            # A backlog is claimed in full batches until it is gone.
            self.end_claim(now if may_have_more else math.inf, now)
        elif share.total is None:
            self._learn_stream_claim(found, now, may_have_more=may_have_more)
        elif found < share.jobs and must_repeat and self._role.state is State.STANDBY:
            # The statement couldn't take the whole share, for example because the jobs need admission.
            self._role.decide(Share(share.jobs - found, share.total - found, share.is_late))
        elif found:
            # Jobs are only passed on after a full batch, because a limit may block all the others.
            self._pass_on(max(share.total - found, 0) if is_full else 0, now, is_late=share.is_late)
            if is_full and found < share.jobs:  # It had too few slots, so it goes on as with a backlog.
                self.plan_claim(now)

    def _learn_stream_claim(self, found: int, now: float, *, may_have_more: bool) -> None:
        self._stream.learn_claim(found)
        if may_have_more:  # A burst, which is counted and shared.
            self.assign(State.RESPONDING, now)
        elif found > 1:
            self._stream.follow(now + self.min_seconds)

    def _pass_on(self, jobs: int, now: float, *, is_late: bool) -> None:
        """If nobody had responded, either the responder has failed or there was no notification."""
        was_notified = self._stream.is_notified(now)
        self._handover.leave(jobs, is_late=is_late and was_notified)
        if is_late and not was_notified:  # More jobs may come without one, so check often.
            self.interval = self.min_seconds
            self._check_by(now + self.interval)

    def end_claim(self, next_at: float, now: float) -> None:
        self.claim_at, self._backs_off_until = next_at, -math.inf

    # -------------------------------------------------------------------------------------------- messages

    def take_requests(self, now: float) -> Requests:
        """Return what to tell the other workers, which the caller must do now."""
        leftover = self._handover.take_leftover()
        if leftover.jobs:
            self._handover.start_grace(now)
            self._check_by(self._handover.deadline)
        is_about_to_poll = self.claim_at <= now or self.is_assigned  # That poll may still change the due time.
        if is_about_to_poll or (due_at := self._timer.take_announcement(now)) is None:
            return Requests(leftover, None)
        self.set_timer(due_at, now, is_own=True)  # Until the message moves it to the next worker.
        return Requests(leftover, due_at - now)
