"""Random histories of schedules: time passes, schedulers tick and die, and operators edit, disable and run them.

The model tracks when each schedule's definition took effect. The expected occurrences come from the reference cron
implementation.
"""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import count

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.schedules.recurrence import Recurrence
from tests.domain.reference_cron import ReferenceCron
from tests.fixtures.schedules import JOB, NOON, Schedules
from tests.worker_processes.killed_scheduler import tick_and_die, wait_until_locks_released

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning"),
]

MINUTE = timedelta(minutes=1)
MICROSECOND = timedelta(microseconds=1)
ZONE = "America/New_York"
#: Shortly before New York's clocks go back from 02:00 to 01:00.
BEGIN = datetime.fromisoformat("2026-11-01T04:30:00+00:00")

CRONS = ["*/20 * * * *", "30 1-3 * * *", "0 * * * *", "*/5 * * * *", "45 0-23 * * *"]
POLICIES = ["skip", "run_once", "catch_up"]
GRACES = [60, 900, 7200]
TARGETS = [{}, {"run_group": {"jobs": {"a": {"job": JOB}, "b": {"job": JOB, "depends_on": "a"}}}}]
OVERLAPS = ["allow", "skip", "queue_behind"]


@dataclass
class ScheduleModel:
    """The model of one schedule.

    Args:
        since: The time from which occurrences haven't been accounted for yet.
    """

    words: dict
    since: datetime
    is_enabled: bool = True
    #: Occurrences that a tick saw within their grace period, to which the misfire policy doesn't apply.
    on_time: set = field(default_factory=set)
    #: All occurrences that were due at some tick, whether on time or missed.
    due: set = field(default_factory=set)
    manual_runs: set = field(default_factory=set)

    @property
    def reference(self):
        return ReferenceCron(self.words["cron"], ZONE)

    def record_tick(self, now):
        """Record a tick: all occurrences since the previous tick are now due."""
        found = self.reference.between(self.since, now + MICROSECOND)
        grace = timedelta(seconds=self.words["grace"])
        self.due |= set(found)
        self.on_time |= {each for each in found if each >= now - grace}
        self.since = now + MICROSECOND


class Histories(RuleBasedStateMachine):
    """The state machine. The test sets ``schedules``."""

    schedules: Schedules

    @initialize()
    def begin(self):
        for table in ("schedule", "schedule_run", "job", "job_payload", "job_name", "job_dependency", "run_group"):
            self.schedules.rows.run(f"delete from pgbroker.{table}")
        self.now = BEGIN
        self.schedules.set_clock(BEGIN)
        self.known: dict[int, ScheduleModel] = {}
        self.names = count()

    words = st.fixed_dictionaries({
        "cron": st.sampled_from(CRONS), "misfire": st.sampled_from(POLICIES), "grace": st.sampled_from(GRACES),
        "overlap": st.sampled_from(OVERLAPS), "catch_up_count": st.integers(1, 5),
    })  # fmt: skip

    @precondition(lambda self: len(self.known) < 4)
    @rule(words=words, what=st.sampled_from(TARGETS))
    def create(self, words, what):
        schedule = self.schedules.add(f"s{next(self.names)}", tz=ZONE, since=self.now + MICROSECOND, **words, **what)
        self.known[schedule] = ScheduleModel({**words, **what}, self.now + MICROSECOND)

    @rule(minutes=st.one_of(st.integers(0, 20), st.integers(0, 600)), seconds=st.integers(0, 59))
    def wait(self, minutes, seconds):
        self.now += minutes * MINUTE + timedelta(seconds=seconds)
        self.schedules.set_clock(self.now)

    @rule()
    def tick(self):
        self.schedules.tick_until_done()
        for modelled in self.known.values():
            if modelled.is_enabled:
                modelled.record_tick(self.now)
        self.check()

    @precondition(lambda self: self.known)
    @rule(last=st.integers(1, 60))
    def tick_and_die(self, last):
        """Kill a scheduler during a tick, and let the next tick finish its work at the same clock time."""
        tick_and_die(last)
        wait_until_locks_released(self.schedules.rows)
        self.tick()

    @precondition(lambda self: self.known)
    @rule(data=st.data(), words=words)
    def edit(self, data, words):
        schedule = data.draw(st.sampled_from(list(self.known)))
        modelled = self.known[schedule]
        what = {word: value for word, value in modelled.words.items() if word == "run_group"}
        self.schedules.edit(schedule, tz=ZONE, **words, **what)
        modelled.words = {**words, **what}
        modelled.since = self.now + MICROSECOND

    @precondition(lambda self: self.known)
    @rule(data=st.data())
    def disable_or_enable(self, data):
        schedule = data.draw(st.sampled_from(list(self.known)))
        modelled = self.known[schedule]
        modelled.is_enabled = not modelled.is_enabled
        first = self.recurrence(modelled).next_after(self.now)
        self.schedules.rows.run(
            "update pgbroker.schedule set is_enabled = %s, counts_from = pgbroker.clock(), next_run_at = %s,"
            " wake_at = %s where id = %s",
            modelled.is_enabled, first, first, schedule,
        )  # fmt: skip
        modelled.since = self.now + MICROSECOND

    @precondition(lambda self: self.known)
    @rule(data=st.data())
    def run_by_hand(self, data):
        """Record a manual run at a time that isn't a regular occurrence."""
        schedule = data.draw(st.sampled_from(list(self.known)))
        at = self.now + timedelta(microseconds=7)
        self.schedules.rows.run(
            "insert into pgbroker.schedule_run (schedule_id, scheduled_for, cause, job_id) values (%s, %s, 2, -1)"
            " on conflict do nothing",
            schedule, at,
        )  # fmt: skip
        self.known[schedule].manual_runs.add(at)

    def recurrence(self, modelled):
        return Recurrence(cron=modelled.words["cron"], zone=ZONE)

    def check(self):
        for schedule, modelled in self.known.items():
            runs = [run for run in self.schedules.runs(schedule) if run.cause != Cause.MANUAL]
            made = {run.scheduled_for for run in runs if run.state == OccurrenceState.MADE}
            skipped = {run.scheduled_for for run in runs if run.state == OccurrenceState.SKIPPED}
            missed = [run.details["missed"] for run in runs if run.details]
            # Only due occurrences are created or skipped: none from before the schedule was created, edited or enabled.
            assert made | skipped <= modelled.due
            # An on-time occurrence ran, or was skipped because another was unfinished.
            assert modelled.on_time <= made | skipped
            # Every other occurrence ran, was skipped or was recorded as missed.
            spans = [[datetime.fromisoformat(each[name]) for name in ("first", "last")] for each in missed]
            for each in modelled.due - made - skipped:
                assert any(first <= each <= last for first, last in spans), each
            assert self.schedules.state(schedule, "made_count", "skipped_count", "conflict_count") == (
                len(made), len(skipped), 0,
            )  # fmt: skip
            waiting = self.schedules.state(schedule, "next_run_at")
            assert waiting == self.recurrence(modelled).next_after(self.now) or not modelled.is_enabled
            assert all((run.job_id is None) != (run.run_group_id is None) for run in runs if run.scheduled_for in made)


@pytest.mark.parametrize(
    ("examples", "length"), [(12, 40), pytest.param(150, 60, marks=pytest.mark.drill)], ids=["some", "many"]
)
def test_no_occurrence_is_duplicated_or_lost_in_random_histories(schedules, examples, length):
    schedules.set_clock(NOON)
    Histories.schedules = schedules
    run_state_machine_as_test(
        Histories,
        settings=settings(
            max_examples=examples, stateful_step_count=length, deadline=None,
            suppress_health_check=list(HealthCheck),
        ),
    )  # fmt: skip
