"""The periods of schedule runs, workers and statistics."""

import pytest

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.maintenance.retention import WorkflowPruner
from django_pgbroker.maintenance.statistics import StatPruner, StatSummarizer
from django_pgbroker.maintenance.workers import WorkerMonitor
from tests.personal_data.sample_data import hold
from tests.retention.history import apply_as_previewed, maintain

pytestmark = pytest.mark.oldest


@pytest.mark.parametrize("prune", [apply_as_previewed, lambda: maintain(WorkflowPruner)])
def test_schedule_runs_have_their_own_period(history, shop, rows, prune):
    history.configure(None, schedule_run_days=2)
    for tenant in ("acme", "globex"):
        with broker.tenant(tenant):
            broker.create_schedule(tenant, {"cron": "0 7 * * *", "job": "people.echo"}, actor="ops")
    rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for)"
        " select id, now() - n * interval '1 minute' from pgbroker.schedule, generate_series(1, 25) as n"
    )
    hold("acme")
    for days, left in ((1, 50), (2, 45)):
        history.clock.advance(days=days)
        prune()
        assert models.ScheduleRun.objects.count() == left
    assert models.ScheduleRun.objects.filter(schedule__name="acme").count() == 25


@pytest.mark.parametrize("prune", [apply_as_previewed, lambda: maintain(WorkerMonitor)])
def test_only_stopped_workers_are_deleted(history, rows, prune):
    history.configure(worker_days=2)
    _, *left = (rows.worker(stopped_for=seconds) for seconds in (3 * 86_400, 86_400, None))
    prune()
    assert set(models.Worker.objects.values_list("id", flat=True)) == set(left)


def test_minutes_are_only_deleted_early_once_they_are_in_the_totals(history, shop):
    history.configure(minute_stat_days=1)
    shop.echo.enqueue()
    history.age(2)
    assert apply_as_previewed()["minute_stats"] == (1, 1)
    maintain(StatSummarizer, StatPruner)
    assert (models.StatMinute.objects.count(), models.StatTotal.objects.exists()) == (0, True)


def test_dashboard_statistics_can_be_kept_longer(history, shop):
    history.configure(dashboard_stat_days=30)
    for _ in range(2):
        shop.echo.enqueue()
        history.age(10)
        maintain(StatSummarizer)
    steps = models.StatSummary.objects.filter(step_seconds=7_200).values("starts_at").distinct()
    assert steps.count() == 2
    history.configure()
    apply_as_previewed()
    assert steps.count() == 1
