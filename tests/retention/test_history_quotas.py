"""Quotas on the number and size of a tenant's finished jobs."""

import pytest

from django_pgbroker import models
from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.maintenance.tenant_retention import HistoryQuotaPruner
from tests.personal_data.sample_data import ADA, hold
from tests.retention.history import apply_as_previewed, kept, maintain
from tests.store.plans import explain

pytestmark = pytest.mark.oldest


def enqueue(shop, tenant, count, text=""):
    return [shop.echo.using(tenant=tenant).enqueue(text=text).id for _ in range(count)]


def test_the_oldest_jobs_above_the_count_are_deleted_and_logged(history, shop, gateway, caplog):
    caplog.set_level("INFO", "django_pgbroker")
    history.set_quotas({"*": {"max_history_jobs": 2}, "acme": {"max_history_jobs": 3}})
    default, acme, globex = (enqueue(shop, name, 5) for name in ("default", "acme", "globex"))
    assert len(history.kept_after(0)) == 15, "jobs are kept for at least a day"
    history.age(1)
    has_more = True
    while has_more:  # Each batch is run by a new task, as if by another process.
        with gateway.transaction():
            result = HistoryQuotaPruner().tick(gateway, 2)
        has_more = result.has_more
        for report in result.reports:
            report()
    assert kept() == {*default[3:], *acme[2:], *globex[3:]}
    assert set(models.Execution.objects.values_list("job_id", flat=True)) == kept()
    logged = [each.fields for each in caplog.records if "max_history_jobs" in getattr(each, "fields", ())]
    assert sum(each["jobs"] for each in logged if each["tenant"] == "acme") == 2


def test_the_size_quota_only_applies_to_its_tenant(history, shop):
    history.set_quotas({"acme": {"max_history_bytes": 2_500}})
    acme, globex = (enqueue(shop, name, 4, "x" * 1_000) for name in ("acme", "globex"))
    history.age(1)
    assert apply_as_previewed()["jobs"] == (8, 6)
    assert kept() == {*acme[2:], *globex}


def test_dead_letters_needed_jobs_and_held_tenants_are_exempt(history, shop):
    history.set_quotas({"*": {"max_history_jobs": 1}})
    needed = shop.echo.enqueue()
    shop.echo.using(depends_on=[needed], delay=86_400 * 30).enqueue()
    _, newest = enqueue(shop, "default", 2)
    exempt = {needed.id, newest, *(shop.die.enqueue(email=ADA).id for _ in range(2))}
    held = enqueue(shop, "acme", 2)
    hold("acme")
    assert history.kept_after(1) == {*exempt, *held}
    hold("acme", "release")
    maintain()
    assert kept() == {*exempt, held[1]}


def test_without_quotas_the_task_does_not_use_the_database():
    task = HistoryQuotaPruner()
    assert (task.in_transaction, task.tick(None, 10).moved) == (False, 0)


@pytest.mark.drill
@pytest.mark.parametrize("tenant_id", [1, 2, 500, 5_000])
def test_a_batch_reads_a_bounded_number_of_rows(history, rows, gateway, tenant_id):
    rows.run(
        "insert into pgbroker.archived_job (id, tenant_id, queue_id, job_type_id, created_at, available_at,"
        " finished_at, state, priority, attempt, max_attempts, deaths, interruptions, version, arguments)"
        " select n, case when mod(n, 2) = 0 then 2 else mod(n, 1000) end, 1, 1, now(), now(), now(), 10, 0, 1, 3, 0, 0,"
        " 1, '{}' from generate_series(1, 50000) as n"
    )
    rows.run("analyze pgbroker.archived_job")
    rows.run("insert into pgbroker.legal_hold (tenant_id, placed_by, reason) values (6000, '', '')")
    history.clock.advance(days=2)
    scan = {"tenant_id": tenant_id, "before": MAX_ID if tenant_id == 1 else 10_000, "jobs": 0, "bytes": 0}
    quota = {"max_jobs": 10, "max_bytes": None, "batch": 100, "policy": None}
    bounds = {"parent": "archived_job_finished", "lower": None, "upper": history.clock.now(), "after": 0, "batch": 100}
    for name, params in [
        ("lock_jobs_over_quota", scan | quota),
        ("is_partition_held", bounds),
        ("lock_unheld_jobs", bounds),
    ]:
        assert sum(explain(gateway, name, params).rows.values()) < 1_000, name
