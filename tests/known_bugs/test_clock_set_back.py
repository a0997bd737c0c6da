"""Schedules keep running when a database clock that was ahead is corrected.

In robfig/cron and sidekiq-scheduler, nothing ran until the clock reached the wrong time again, which can take years.
"""

from datetime import timedelta

import pytest

from django_pgbroker.maintenance.scheduler import Scheduler
from django_pgbroker.operations.schedules.actions import create_schedule
from tests.fixtures.schedules import JOB, NOON, begin_scheduler

MINUTE = timedelta(minutes=1)


def run_for(schedules, task, gateway, first, minutes):
    """Tick once a minute."""
    for minute in range(minutes):
        schedules.set_clock(first + minute * MINUTE)
        while task.tick(gateway, 100).has_more:
            pass


@pytest.mark.parametrize("ahead", [timedelta(hours=2), timedelta(days=3650)])
@pytest.mark.parametrize("restarts", [False, True])
def test_schedules_continue_without_duplicates_after_the_clock_is_set_back(schedules, gateway, ahead, restarts):
    schedules.set_clock(NOON)
    minutely = create_schedule("minutely", {"job": JOB, "cron": "* * * * *", "tz": "UTC"}, actor="ada")
    create_schedule("hourly", {"job": JOB, "every": 3600, "tz": "UTC"}, actor="ada")
    task = begin_scheduler(gateway)
    run_for(schedules, task, gateway, NOON + MINUTE, 3)
    run_for(schedules, task, gateway, NOON + ahead, 2)

    run_for(schedules, Scheduler() if restarts else task, gateway, NOON + 2 * MINUTE, 6)

    made = schedules.made(minutely)
    assert [each for each in made if each < NOON + 10 * MINUTE] == [NOON + minute * MINUTE for minute in range(1, 8)]
    assert len(schedules.of("job", "id", minutely)) == len(made)


def test_schedule_that_failed_in_the_future_is_retried_after_the_clock_is_set_back(schedules, gateway):
    schedules.set_clock(NOON)
    minutely = schedules.add("minutely", cron="* * * * *")
    schedules.insert("broken", '{"job": "of another release", "cron": "* * * * *"}', NOON)
    run_for(schedules, begin_scheduler(gateway), gateway, NOON + timedelta(days=1), 1)
    schedules.rows.run(
        "update pgbroker.schedule set definition = (select definition from pgbroker.schedule where id = %s)", minutely
    )

    run_for(schedules, Scheduler(), gateway, NOON + MINUTE, 2)

    assert schedules.rows.one("select failures from pgbroker.schedule where name = 'broken'") == 0
    assert NOON + 2 * MINUTE in schedules.made(
        schedules.rows.one("select id from pgbroker.schedule where name = 'broken'")
    )


def test_small_backward_step_of_the_clock_is_waited_out(schedules, gateway):
    schedules.set_clock(NOON)
    minutely = create_schedule("minutely", {"job": JOB, "cron": "* * * * *", "tz": "UTC"}, actor="ada")
    task = begin_scheduler(gateway)
    for now in (NOON + MINUTE, NOON + MINUTE - timedelta(seconds=30), NOON + MINUTE, NOON + 2 * MINUTE):
        run_for(schedules, task, gateway, now, 1)

    assert schedules.made(minutely) == [NOON + MINUTE, NOON + 2 * MINUTE]
    assert schedules.state(minutely, "conflict_count") == 0
