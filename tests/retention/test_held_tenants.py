"""A legal hold keeps one tenant's history, while retention continues for the others."""

from collections import Counter

import pytest

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.maintenance.error_groups import ErrorGroupPruner
from django_pgbroker.maintenance.retention import RETENTION_TASKS, HistoryPruner, PayloadFilePruner, WorkflowPruner
from django_pgbroker.maintenance.tenant_retention import HeldPartitionPruner
from django_pgbroker.registry import registry
from django_pgbroker.store.retention import find_old_partitions
from tests.personal_data.sample_data import ADA, BOB, hold
from tests.retention.history import MIN_RETENTION, apply_as_previewed, kept, maintain

pytestmark = pytest.mark.oldest

TASKS = (*RETENTION_TASKS, WorkflowPruner, ErrorGroupPruner, PayloadFilePruner)
HISTORY = (models.ArchivedJob, models.Execution, models.JobLog, models.Signal)


def count_rows(tenant):
    return [model.objects.filter(tenant__name=tenant).count() for model in HISTORY]


@pytest.mark.parametrize(("held", "options"), [("acme", MIN_RETENTION), ("default", {"audit_days": 1})])
def test_only_the_held_tenant_keeps_its_history(history, shop, gateway, monkeypatch, *, held, options):
    monkeypatch.setattr(HeldPartitionPruner, "batch_size", 2)
    history.configure(**{"rules": [{"outcome": "dead", "days": 1}], **options})
    shop.plant(held, ADA)
    shop.plant("globex", BOB)
    hold(held)
    history.age(0)
    history.clock.advance(days=200)
    # Background actions are jobs of the default tenant, whichever tenant they act on.
    marked = Counter(each for each in shop.find(ADA) if held == "default" or '"verb"' not in each[1])
    counts = count_rows(held)
    assert all(counts + count_rows("globex"))

    maintain(*TASKS)
    assert (marked - Counter(shop.find(ADA)), count_rows(held)) == (Counter(), counts)
    assert count_rows("globex") == [0, 0, 0, 0]
    assert len(find_old_partitions(gateway, 90)) == 2

    hold(held, "release")
    maintain(*TASKS)
    assert (count_rows(held), find_old_partitions(gateway, 90)) == ([0, 0, 0, 0], [])


def test_rules_catch_up_after_a_release(history, shop):
    history.configure(**MIN_RETENTION)
    held, _ = (shop.echo.using(tenant=name).enqueue().id for name in ("acme", "globex"))
    hold("acme")
    assert history.kept_after(20) == {held}
    hold("acme", "release")
    assert history.kept_after(0) == set()


def test_a_held_partition_loses_no_execution_of_a_later_partition(history, shop):
    shop.echo.using(tenant="acme").enqueue()
    retried = shop.retry.using(tenant="globex").enqueue(email=ADA)
    hold("acme")
    history.age(200)
    history.age(5)
    assert apply_as_previewed()["executions"] == (3, 2)
    assert [each.attempt for each in models.Execution.objects.filter(job_id=retried.id)] == [2]


def test_an_error_group_is_kept_while_it_includes_a_held_tenant(history, shop, declare):
    shop.retry.using(tenant="acme").enqueue(email=ADA)
    declare("tests.divide", retry=broker.Constant(3600))(lambda: 1 / 0).using(tenant="globex").enqueue()
    history.age(200)
    hold("acme")
    maintain(ErrorGroupPruner)
    assert [each.error_class.rpartition(".")[2] for each in models.ErrorGroup.objects.all()] == ["ValueError"]


def test_audit_entries_of_other_tenants_are_deleted_behind_held_ones(history, shop, rows):
    history.configure(audit_days=1)
    shop.echo.using(tenant="acme").enqueue()
    hold("acme")
    rows.run(
        "insert into pgbroker.audit_entry (tenant_id, actor, source, action)"
        " select id, name, 'code', 'job.cancel' from pgbroker.tenant order by name"
    )
    history.age(2)
    assert rows.one("select pgbroker.prune_audit_log(1, 1)") == 1
    assert apply_as_previewed()["audit_entries"] == (2, 2)


def test_keep_none_leaves_only_held_jobs_and_jobs_that_a_workflow_needs(history, shop, declare):
    @declare("tests.unkept", keep="none", max_attempts=2, retry=broker.Constant(0))
    def unkept(ctx, failures=0):
        if ctx.attempt <= failures:
            raise ValueError

    first, retried, dead = (unkept.enqueue(failures).id for failures in range(3))
    cancelled = unkept.enqueue().id
    broker.cancel_job(cancelled, actor="ops")
    needed = unkept.enqueue()
    shop.echo.using(depends_on=[needed], delay=86_400 * 30).enqueue()
    exempt = {needed.id, unkept.using(tenant="acme").enqueue().id, shop.echo.enqueue().id}
    hold("acme")

    assert history.kept_after(0) == {retried, dead, cancelled, *exempt}
    assert history.kept_after(1) == exempt
    assert not models.Execution.objects.filter(job_id__in=[first, retried, dead]).exists()
    assert sum(each.seen_count for each in models.ErrorGroup.objects.all()) == 3


def test_processes_with_different_job_types_do_not_restart_each_others_pass(history, declare, gateway, monkeypatch):
    names = ("tests.billing", "tests.mail")
    for name in names:
        declare(name, aliases=[f"{name}_old"], keep="none", max_attempts=1)(lambda: 1 / 0).enqueue()
    history.age(2)

    def tick(name):
        with monkeypatch.context() as patch, gateway.transaction():
            patch.setattr(type(registry), "all", lambda self: [self.get(name)])
            return HistoryPruner().tick(gateway, 1).has_more

    busy = [[tick(name) for name in names] for _ in range(12)]
    assert (kept(), busy[-1]) == (set(), [False, False])
