"""Overlap policies, which apply while the previous occurrence is unfinished, and schedules of run groups."""

from datetime import timedelta

import pytest

from django_pgbroker.domain.schedules.occurrence_header import name_occurrence
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.workflows import DependencyUpdater, GroupAggregator
from django_pgbroker.models import Job
from django_pgbroker.operations.actions.jobs_by_id import cancel_job
from django_pgbroker.operations.handles import JobHandle
from tests.fixtures.schedules import JOB, NOON
from tests.operations.dependency_helpers import finish

MINUTE = timedelta(minutes=1)
EARLIER = ("pending", "scheduled", "running", "blocked", "parked")
MADE, MISSED, SKIPPED = range(3)


@pytest.fixture(autouse=True)
def noon(schedules):
    schedules.set_clock(NOON)


class OverlapScenario:
    """A schedule that has created its first occurrence and is due for its second."""

    def __init__(self, schedules, overlap, **options):
        self.schedules, self.rows = schedules, schedules.rows
        self.id = schedules.add(cron="* * * * *", overlap=overlap, **options)
        assert schedules.tick().made == 1
        self.first = schedules.runs(self.id)[0]
        schedules.set_clock(NOON + MINUTE)

    @property
    def second(self):
        return self.schedules.runs(self.id)[1]

    def set_state(self, state):
        number = {"pending": 0, "running": 1, "scheduled": 2, "blocked": 3, "parked": 4}[state]
        self.rows.run(
            "update pgbroker.job set state = %s, lease_token = %s, lease_expires_at = now() + interval '1 h',"
            " leased_at = now(), worker_id = %s where id = %s",
            number, 1 if number == 1 else None, 1 if number == 1 else None, self.first.job_id,
        )  # fmt: skip

    def end(self):
        cancel_job(self.first.job_id, actor="test")

    def job(self, column, job_id):
        return self.rows.one(f"select {column} from pgbroker.job where id = %s", job_id)


@pytest.mark.parametrize("state", EARLIER)
def test_allow_creates_next_occurrence_while_previous_is_unfinished(schedules, state):
    scenario = OverlapScenario(schedules, "allow")
    scenario.set_state(state)
    assert schedules.tick().made == 1
    assert scenario.job("state", scenario.second.job_id) == 0


@pytest.mark.parametrize("state", EARLIER)
def test_skip_records_next_occurrence_as_skipped(schedules, state):
    scenario = OverlapScenario(schedules, "skip")
    scenario.set_state(state)
    assert schedules.tick().made == 0
    assert (scenario.second.state, scenario.second.job_id) == (SKIPPED, None)
    assert schedules.state(scenario.id, "skipped_count", "made_count", "next_run_at", "last_run_at") == (
        1, 1, NOON + 2 * MINUTE, NOON,
    )  # fmt: skip


def test_skip_creates_next_occurrence_after_previous_finishes(schedules):
    scenario = OverlapScenario(schedules, "skip")
    scenario.end()
    assert schedules.tick().made == 1
    assert scenario.second.state == MADE


def test_skip_creates_only_first_of_several_due_occurrences(schedules):
    schedule = schedules.add(cron="* * * * *", overlap="skip", grace=600)
    schedules.set_clock(NOON + 3 * MINUTE)
    assert schedules.tick().made == 1
    assert [run.state for run in schedules.runs(schedule)] == [MADE, SKIPPED, SKIPPED, SKIPPED]


def test_skip_finds_unfinished_occurrence_behind_many_skipped_ones(schedules):
    scenario = OverlapScenario(schedules, "skip")
    for minute in range(1, 40):
        schedules.set_clock(NOON + minute * MINUTE)
        assert schedules.tick().made == 0
    scenario.end()
    schedules.set_clock(NOON + 40 * MINUTE)
    assert schedules.tick().made == 1


def test_skip_ignores_unfinished_backfill(schedules):
    scenario = OverlapScenario(schedules, "skip")
    schedules.rows.run("update pgbroker.schedule_run set cause = 3 where schedule_id = %s", scenario.id)
    assert schedules.tick().made == 1


@pytest.mark.parametrize("state", ["pending", "running", "scheduled"])
def test_queue_behind_blocks_next_occurrence_on_previous(schedules, state):
    scenario = OverlapScenario(schedules, "queue_behind")
    scenario.set_state(state)
    assert schedules.tick().made == 1
    assert scenario.job("state", scenario.second.job_id) == 3
    assert scenario.job("state", scenario.first.job_id) != 3
    assert schedules.rows.one(
        "select depends_on_job_id from pgbroker.job_dependency where job_id = %s", scenario.second.job_id
    ) == scenario.first.job_id  # fmt: skip


def test_queue_behind_unblocks_next_occurrence_if_previous_is_cancelled(schedules, gateway):
    scenario = OverlapScenario(schedules, "queue_behind")
    schedules.tick()
    scenario.end()
    with gateway.transaction():
        DependencyUpdater().tick(gateway, 100)
    assert scenario.job("state", scenario.second.job_id) == 0


def test_queue_behind_does_not_block_if_previous_has_finished(schedules):
    scenario = OverlapScenario(schedules, "queue_behind")
    scenario.end()
    schedules.tick()
    assert scenario.job("state", scenario.second.job_id) == 0


def test_queue_behind_chains_occurrences_that_are_due_together(schedules):
    schedule = schedules.add(cron="* * * * *", overlap="queue_behind", grace=600)
    schedules.set_clock(NOON + 2 * MINUTE)
    assert schedules.tick().made == 3
    assert schedules.of("job", "state", schedule) == [0, 3, 3]


def test_cancel_previous_cancels_waiting_job_and_creates_next(schedules):
    scenario = OverlapScenario(schedules, "cancel_previous")
    assert schedules.tick().made == 1
    assert schedules.rows.one("select state from pgbroker.archived_job where id = %s", scenario.first.job_id) == 11
    assert scenario.job("state", scenario.second.job_id) == 0
    assert (
        schedules.rows.one("select actor from pgbroker.audit_entry where action like 'job%%cancel' and reason <> ''")
        == "schedule s"
    )


def test_cancel_previous_requests_cancel_of_running_job_and_waits_for_it(schedules):
    scenario = OverlapScenario(schedules, "cancel_previous")
    scenario.set_state("running")
    assert schedules.tick().made == 1
    assert scenario.job("cancel_requested_at is not null", scenario.first.job_id)
    assert scenario.job("state", scenario.second.job_id) == 3
    # The third occurrence cancels the second, which hasn't started, and also waits for the first.
    schedules.set_clock(NOON + 2 * MINUTE)
    assert schedules.tick().made == 1
    third = schedules.runs(scenario.id)[2].job_id
    assert schedules.rows.one("select state from pgbroker.archived_job where id = %s", scenario.second.job_id) == 11
    assert scenario.job("state", third) == 3


def test_cancel_previous_does_not_block_if_previous_has_finished(schedules):
    scenario = OverlapScenario(schedules, "cancel_previous")
    scenario.end()
    assert schedules.tick().made == 1
    assert scenario.job("state", scenario.second.job_id) == 0


# Run groups

TEMPLATE = {
    "jobs": {
        "load": {"job": JOB, "arguments": {"text": "load"}, "queue": "big"},
        "check": {"job": JOB, "depends_on": ["load"]},
        "send": {"job": JOB, "depends_on": ["load", "check"], "on_failure": "hold", "timeout": 90},
    },
    "completion": {"at_least": 2},
    "on_ended": {"job": JOB, "arguments": {"text": "ended"}},
}


def test_occurrence_creates_run_group_with_its_dependencies(schedules):
    schedule = schedules.add(cron="* * * * *", run_group=TEMPLATE, tenant="acme", jitter=100)
    assert schedules.tick().made == 1
    [run] = schedules.runs(schedule)
    assert (run.state, run.job_id) == (MADE, None)
    name, sealed, tenant = schedules.rows.gateway.connection.execute(
        "select run_group.name, sealed_at is not null, tenant.name from pgbroker.run_group"
        " join pgbroker.tenant on tenant.id = tenant_id where run_group.id = %s",
        [run.run_group_id],
    ).fetchone()
    assert (name, sealed, tenant) == (name_occurrence(schedule, NOON), True, "acme")
    of = "from pgbroker.job where run_group_id = %s"
    assert schedules.rows.one(f"select count(*) {of}", run.run_group_id) == 3
    assert schedules.rows.one(f"select array_agg(state order by id) {of}", run.run_group_id) == [2, 3, 3]
    assert schedules.rows.one(
        "select bool_and(other.run_group_id = job.run_group_id) from pgbroker.job_dependency as edge"
        " join pgbroker.job on job.id = edge.job_id join pgbroker.job as other on other.id = edge.depends_on_job_id"
    )  # fmt: skip
    assert schedules.rows.one(
        "select count(*) from pgbroker.job_payload where headers #>> '{pgbroker.schedule,scheduled_for}' = %s",
        NOON.isoformat(),
    ) == 4  # fmt: skip
    assert schedules.rows.one("select count(*) from pgbroker.job_payload where created_by = 'schedule s'") == 4


def test_each_occurrence_creates_its_own_run_group(schedules):
    schedule = schedules.add(cron="* * * * *", run_group=TEMPLATE, grace=600)
    schedules.set_clock(NOON + 4 * MINUTE)
    assert schedules.tick().made == 5
    groups = [run.run_group_id for run in schedules.runs(schedule)]
    assert len(set(groups)) == 5
    assert schedules.rows.one("select count(*) from pgbroker.job where run_group_id is not null") == 15


@pytest.fixture
def five_groups_per_tick(monkeypatch):
    monkeypatch.setattr(
        "django_pgbroker.operations.schedules.tick_transaction.MAX_LINKED_JOBS", 20
    )  # TEMPLATE has four jobs


def test_backlog_of_run_groups_is_spread_over_several_ticks(schedules, five_groups_per_tick):
    """A transaction with thousands of jobs would delay the other maintenance tasks in the thread."""
    schedule = schedules.add(cron="* * * * *", run_group=TEMPLATE, grace=86400)
    schedules.set_clock(NOON + 7 * MINUTE)
    ticks = [schedules.tick() for _ in range(3)]
    assert [(tick.made, tick.has_more) for tick in ticks] == [(5, True), (3, False), (0, False)]
    assert schedules.made(schedule) == [NOON + number * MINUTE for number in range(8)]


def test_run_group_catch_up_respects_its_count_across_ticks(schedules, five_groups_per_tick):
    schedule = schedules.add(
        cron="* * * * *", run_group=TEMPLATE, grace=1, misfire="catch_up", catch_up_count=7, catch_up_window=86400
    )
    schedules.set_clock(NOON + 9 * MINUTE)
    assert schedules.tick_until_done() == 8
    assert schedules.state(schedule, "missed_count", "made_count", "next_run_at") == (2, 8, NOON + 10 * MINUTE)


def test_skip_detects_unfinished_run_group(schedules):
    scenario = OverlapScenario(schedules, "skip", run_group=TEMPLATE)
    assert schedules.tick().made == 0
    assert scenario.second.state == SKIPPED
    schedules.rows.run("update pgbroker.run_group set ended_at = now()")
    schedules.set_clock(NOON + 2 * MINUTE)
    assert schedules.tick().made == 1


def test_queue_behind_blocks_first_members_on_previous_group(schedules):
    scenario = OverlapScenario(schedules, "queue_behind", run_group=TEMPLATE)
    assert schedules.tick().made == 1
    waits_for = schedules.rows.one(
        "select array_agg(edge.depends_on_group_id) from pgbroker.job_dependency as edge"
        " join pgbroker.job on job.id = edge.job_id"
        " where job.run_group_id = %s and edge.depends_on_group_id is not null",
        scenario.second.run_group_id,
    )
    assert waits_for == [scenario.first.run_group_id]


@pytest.mark.parametrize("is_completed_before", [False, True])
def test_queue_behind_waits_for_last_member_of_group_completed_early(schedules, gateway, is_completed_before):
    def complete(job_id):
        finish(JobHandle(job_id, "default"))
        with gateway.transaction():
            GroupAggregator().tick(gateway, 100)
            DependencyUpdater().tick(gateway, 100)

    mirrors = {"jobs": {"quick": {"job": JOB}, "slow": {"job": JOB}}, "completion": "any"}
    scenario = OverlapScenario(schedules, "queue_behind", run_group=mirrors)
    quick, slow = Job.objects.values_list("id", flat=True)
    if is_completed_before:
        complete(quick)
    assert schedules.tick().made == 1
    if not is_completed_before:
        complete(quick)

    following = Job.objects.filter(run_group_id=scenario.second.run_group_id)
    assert {job.state for job in following.all()} == {JobState.BLOCKED}
    complete(slow)
    assert {job.state for job in following.all()} == {JobState.PENDING}


def test_cancel_previous_cancels_members_of_previous_group(schedules):
    scenario = OverlapScenario(schedules, "cancel_previous", run_group=TEMPLATE)
    assert schedules.tick().made == 1
    assert schedules.rows.one(
        "select array_agg(distinct state) from pgbroker.archived_job where run_group_id = %s",
        scenario.first.run_group_id,
    ) == [11]  # fmt: skip
    assert schedules.rows.one(
        "select count(*) from pgbroker.job where run_group_id = %s", scenario.second.run_group_id
    ) == 3  # fmt: skip


def test_existing_run_group_occurrence_counts_as_conflict(schedules):
    schedule = schedules.add(cron="* * * * *", run_group=TEMPLATE)
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, run_group_id) values (%s, %s, 77)",
        schedule, NOON,
    )  # fmt: skip
    assert schedules.tick().made == 0
    assert schedules.state(schedule, "conflict_count", "next_run_at") == (1, NOON + MINUTE)
    assert schedules.rows.one("select count(*) from pgbroker.run_group") == 0


@pytest.mark.parametrize("overlap", ["cancel_previous", "queue_behind"])
def test_job_running_for_thirty_occurrences_still_blocks_the_next(schedules, overlap):
    """This holds regardless of what happened to the occurrences in between."""
    schedule = schedules.add(cron="* * * * *", overlap=overlap)
    schedules.tick()
    [first] = [run.job_id for run in schedules.runs(schedule)]
    schedules.rows.run(
        "update pgbroker.job set state = 1, lease_token = 1, leased_at = now(), worker_id = 1,"
        " lease_expires_at = now() + interval '1 hour' where id = %s",
        first,
    )
    for minute in range(1, 31):
        schedules.set_clock(NOON + minute * MINUTE)
        schedules.tick()
    if overlap == "queue_behind":
        for run in schedules.runs(schedule)[-20:]:
            cancel_job(run.job_id, actor="olga")
        schedules.set_clock(NOON + 31 * MINUTE)
        schedules.tick()

    last = schedules.runs(schedule)[-1].job_id
    assert schedules.rows.one("select state from pgbroker.job where id = %s", last) == 3
    waits_for_first = "select count(*) from pgbroker.job_dependency where job_id = %s and depends_on_job_id = %s"
    assert schedules.rows.one(waits_for_first, last, first) == 1
    live = schedules.rows.one("select array_agg(job_id order by job_id) from pgbroker.schedule_run where is_live")
    assert first in live


@pytest.mark.parametrize("overlap", ["skip", "queue_behind", "cancel_previous"])
def test_previous_occurrence_ignores_future_rows_from_clock_skew(schedules, overlap):
    schedule = schedules.add(cron="* * * * *", overlap=overlap)
    schedules.rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for)"
        " select %s, pgbroker.clock() + interval '5 years' + number * interval '1 min'"
        " from generate_series(1, 25) as number",
        schedule,
    )
    schedules.tick()
    first = schedules.of("job", "id", schedule)
    schedules.set_clock(NOON + MINUTE)
    schedules.tick()

    [_, second, *_] = schedules.runs(schedule)
    if overlap == "skip":
        assert (second.state, second.job_id) == (SKIPPED, None)
    elif overlap == "queue_behind":
        assert schedules.of("job", "state", schedule) == [0, 3]
    else:
        assert schedules.of("archived_job", "id", schedule) == first
