"""Test which records each retention period deletes and which it must keep."""

from datetime import timedelta

import pytest

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.maintenance.error_groups import ErrorAggregator
from django_pgbroker.maintenance.retention import AuditPruner, HistoryPruner, PayloadFilePruner, WorkflowPruner
from django_pgbroker.maintenance.statistics import StatPruner
from django_pgbroker.maintenance.workflows import GroupAggregator
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.partitions import check_retention
from django_pgbroker.testing import run_jobs
from tests.factories import JobLogFactory
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, LARGE, hold
from tests.retention.history import EVERY_OUTCOME, MIN_RETENTION, kept, maintain

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

WEEK = timedelta(days=7)


@pytest.fixture
def collect(declare):
    return declare("tests.collect")(lambda ctx: len(ctx.results))


@pytest.fixture
def flaky(declare):
    @declare("tests.flaky", max_attempts=1)
    def flaky(ctx):
        if not models.Execution.objects.filter(job_id=ctx.id).exists():
            raise ValueError(ADA)
        return 1

    return flaky


def test_the_first_matching_rule_sets_a_shorter_or_longer_period(history, shop):
    history.configure(
        20,
        rules=[
            {"tenant": "bank", "days": 60},
            {"queue": ["mail", "sms"], "outcome": "completed", "days": 2},
            {"job_type": "people.secret", "days": 4},
            {"outcome": "cancelled", "days": 6},
            {"queue": "unused", "days": 1},
        ],
    )
    mail, cancelled = (shop.echo.using(queue="mail").enqueue().id for _ in range(2))
    broker.cancel_job(cancelled, actor="ops")
    bank = shop.echo.using(tenant="bank", queue="mail").enqueue().id
    secret, plain = shop.secret.enqueue(ADA).id, shop.echo.enqueue().id

    assert history.kept_after(1) == {mail, secret, cancelled, plain, bank}
    assert history.kept_after(1) == {secret, cancelled, plain, bank}
    assert history.kept_after(2) == {cancelled, plain, bank}
    assert history.kept_after(2) == {plain, bank}
    assert history.kept_after(14) == {bank}
    assert history.kept_after(39) == {bank} == {each.job_id for each in models.Execution.objects.all()}
    assert history.kept_after(8) == set()


def test_dead_letters_are_only_deleted_by_a_rule_that_names_them(history, shop):
    old, bank = (shop.die.using(tenant=name).enqueue(email=ADA).id for name in ("acme", "bank"))
    history.configure(None, rules=[{"queue": "default", "days": 1}], error_days=1)
    assert history.kept_after(5) == {old, bank}
    assert all(each.traceback for each in models.Execution.objects.all())

    history.configure(rules=[{"tenant": "bank", "outcome": "dead", "days": None}, {"outcome": "dead", "days": 3}])
    young = shop.die.enqueue(email=ADA).id
    assert history.kept_after(1) == {bank, young}
    maintain(ErrorAggregator)
    assert models.ErrorGroup.objects.get().dead_count == 2


def test_without_the_setting_no_row_is_changed(history, shop):
    shop.plant("acme", ADA)
    history.age(89)
    maintain(StatPruner)
    before = shop.dump()
    assert run("pgbroker_retention").status == 0
    history.clock.advance(days=5000)
    maintain(HistoryPruner, AuditPruner)
    assert shop.dump() == before


def test_a_deleted_job_leaves_nothing_behind(history, shop):
    history.configure(**MIN_RETENTION)
    first = shop.echo.using(tags=["a"], key="first").enqueue(ADA, LARGE)
    shop.die.using(depends_on=[first]).enqueue(email=ADA)
    JobLogFactory(job_id=first.id)
    history.age(0)
    own = {"archived_job", "execution", "job_log", "job_tag", "job_name", "job_step", "job_dependency", "payload_file"}
    assert own <= dict(shop.dump()).keys()
    history.kept_after(1)
    maintain(PayloadFilePruner)
    assert not own & dict(shop.dump()).keys()
    with pytest.raises(broker.JobNotFound):
        first.result()


def test_an_idempotency_key_outlives_its_job(history, shop, settings):
    settings.PGBROKER = {**settings.PGBROKER, "IDEMPOTENCY_SECONDS": 7 * 86_400}
    history.configure(**MIN_RETENTION)
    first = shop.echo.using(idempotency_key="k").enqueue()
    assert history.kept_after(1) == set()
    assert shop.echo.using(idempotency_key="k").enqueue().id == first.id


def test_a_cleared_result_raises(history, shop, declare):
    history.configure(result_days=2)
    group = broker.group([shop.echo.s(ADA)]).enqueue()
    job, silent = shop.echo.enqueue(ADA), declare("tests.silent")(lambda: None).enqueue()
    history.kept_after(1)
    assert [job.result()] == group.results()
    assert len(history.kept_after(1)) == 3
    for read in (job.result, group.results):
        with pytest.raises(broker.ResultNotStored, match="retention"):
            read()
    assert silent.result() is None


def test_logs_follow_error_days_and_the_history_period_unless_held(history, shop):
    history.configure(10, error_days=2)
    completed, dead = shop.echo.enqueue().id, shop.die.enqueue(email=ADA).id
    for job_id in (completed, dead):
        JobLogFactory(job_id=job_id)

    def logged_after(days):
        history.kept_after(days)
        return set(models.JobLog.objects.values_list("job_id", flat=True))

    assert logged_after(1) == {completed, dead}
    assert logged_after(1) == {dead}
    hold("default")
    assert logged_after(9) == {dead}
    hold("default", "release")
    assert logged_after(0) == set()


def test_errors_of_finished_jobs_are_cleared(history, flaky):
    history.configure(error_days=2)
    completed, discarded, waiting = (flaky.enqueue().id for _ in range(3))
    history.age(0)
    broker.redrive_jobs([completed, waiting], actor="ops")
    broker.postpone_jobs([waiting], delay=WEEK, actor="ops")
    broker.discard_jobs([discarded], actor="ops")
    failures = models.Execution.objects.exclude(error_class=None).order_by("job_id")
    for expected in ([True, True, True], [False, False, True]):
        history.kept_after(1)
        assert [bool(each.traceback or each.error_message) for each in failures.all()] == expected
    assert models.ArchivedJob.objects.get(id=discarded).error_message is None
    assert run("pgbroker_jobs", "show", str(discarded)).status == 0


@pytest.mark.parametrize("through_groups", [False, True])
def test_a_waiting_dependent_keeps_the_results_that_it_will_read(history, shop, collect, through_groups):
    history.configure(**MIN_RETENTION)
    parent = (broker.group([broker.group([shop.echo.s()])]) if through_groups else shop.echo.s()).enqueue()
    child = collect.using(depends_on=[parent], delay=2 * WEEK).enqueue()
    assert len(history.kept_after(14)) == 1
    run_jobs()
    assert child.result() == 1
    assert history.kept_after(1) <= {child.id}


def test_an_unfinished_run_group_keeps_its_members(history, shop):
    history.configure(**MIN_RETENTION)
    broker.group([shop.echo.s(), shop.echo.using(delay=WEEK).s()]).enqueue()
    assert len(history.kept_after(7)) == 1
    assert history.kept_after(1) == set()


def test_a_workflow_can_be_redriven_while_its_dead_letter_is_kept(history, shop, flaky, collect):
    history.configure(rules=[{"queue": "default", "days": 1}], result_days=1)
    dead = flaky.using(depends_on=[shop.echo.enqueue()]).enqueue()
    last = collect.using(depends_on=[dead, shop.echo.enqueue()]).enqueue()
    assert len(history.kept_after(2)) == 4
    broker.redrive_jobs([dead.id], actor="ops")
    run_jobs()
    assert last.result() == 2


def test_dead_letter_is_kept_for_held_dependent_but_not_cancelled_one(history, shop, flaky):
    history.configure(**MIN_RETENTION)
    awaited = flaky.enqueue()
    shop.echo.using(depends_on=[broker.Dependency(awaited, on_failure="hold")]).enqueue()
    shop.echo.using(depends_on=[flaky.enqueue()]).enqueue()
    assert history.kept_after(1) == {awaited.id}


def test_a_chain_never_returns_the_result_of_an_earlier_step(history, shop):
    history.configure(rules=[{"queue": "short", "days": 1}, {"queue": "default", "days": 3}])
    group = broker.group([shop.echo.s("first") | shop.echo.using(queue="short").s("last")]).enqueue()
    history.kept_after(1)
    assert group.results() == [{"sent to": "last"}]
    history.kept_after(2)
    assert history.kept_after(1) == set()
    with pytest.raises(broker.ResultNotStored):
        group.results()


def test_pass_resumes_across_processes_and_skips_finished_partitions(history, shop, gateway):
    def batches():
        sizes = []
        with gateway.transaction():
            while (tick_result := HistoryPruner().tick(gateway, 2)).has_more:
                sizes.append(tick_result.moved)
        return sizes

    history.configure(rules=[{"queue": "mail", "days": 1}])
    for queue in ("mail", "mail", "default", "default", "mail"):
        shop.echo.using(queue=queue).enqueue()
    history.age(1)
    assert (list(filter(None, batches())), batches()) == ([2, 1], [])
    history.kept_after(30)
    history.age(1)
    assert batches() == []
    history.configure(rules=[{"queue": "default", "days": 1}])
    assert sum(batches()) == 2


def test_the_dry_run_predicts_the_report(history, shop, flaky):
    history.configure(rules=[{"tenant": "acme", "outcome": EVERY_OUTCOME, "days": 2}], result_days=2,
                      error_days=2, audit_days=2)  # fmt: skip
    first = history.clock.now()
    shop.echo.enqueue()
    for job in (shop.echo, flaky):
        job.using(tenant="acme").enqueue()
    broker.cancel_job(shop.echo.using(tenant="acme").enqueue().id, actor="ops")
    discarded = flaky.enqueue()
    history.age(0)
    broker.discard_jobs([discarded.id], actor="ops")
    history.age(2)
    shop.echo.enqueue()
    broker.pause_queue("default", actor="ops")
    broker.resume_queue("default", actor="ops")
    run_jobs()

    preview = run("pgbroker_retention", "--dry-run", "--json").json["records"]
    assert len(kept()) == 6
    assert run("pgbroker_retention", "--json").json["records"] == preview
    assert {kind: (each["before"]["rows"], each["after"]["rows"]) for kind, each in preview.items()} == {
        "jobs": (5, 3),
        "dead_letters": (1, 0),
        "results": (3, 1),
        "executions": (5, 3),
        "errors": (2, 0),
        "audit_entries": (4, 2),
        "schedule_runs": (0, 0),
        "workers": (0, 0),
        "minute_stats": (models.StatMinute.objects.count(),) * 2,
        "dashboard_stats": (0, 0),
    }
    assert [each["oldest"] for each in preview["results"].values()] == [str(first), str(history.clock.now())]


def test_the_doctor_reports_a_misspelled_name(history, gateway):
    history.configure(rules=[{"tenant": ["default", "bnak"], "days": 365}])
    finding = check_retention(CheckContext("default", gateway))
    assert (finding.level, "bnak" in finding.summary, "default" in finding.summary) == (Level.WARNING, True, False)


@pytest.mark.parametrize("options", [{"days": 2}, {"rules": [{"outcome": "completed", "days": 1}]}])
def test_a_redrive_is_still_refused_after_on_failed_is_deleted(history, collect, flaky, options):
    history.configure(**options)
    with broker.run_group("order", on_failed=collect.s()) as order:
        dead = flaky.using(group=order).enqueue()
    assert history.kept_after(20) == history.kept_after(100) == {dead.id}
    maintain(WorkflowPruner)
    assert broker.redrive_jobs(dead.id, actor="ada").refused == 1

    broker.discard_jobs(dead.id, actor="ada")
    maintain(GroupAggregator)
    assert history.kept_after(100) == set()
    maintain(WorkflowPruner)
    maintain(WorkflowPruner)
    assert (models.RunGroup.objects.count(), models.JobDependency.objects.count()) == (0, 0)
