"""A legal hold stops erasure, retention and discards."""

from types import SimpleNamespace

import pytest

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.maintenance.retention import PartitionPruner, WorkflowPruner
from django_pgbroker.operations.doctor.partitions import check_retention
from django_pgbroker.testing import run_jobs
from tests.maintenance.test_retention import INSERT_ARCHIVED, INSERT_EXECUTION, make_past_partition  # noqa: F401
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, BY_MATCH, BY_TENANT, erase, hold

pytestmark = pytest.mark.oldest


def test_place_list_and_release(broker_database):
    assert hold("nobody").status == run("pgbroker_holds", "place", "default").status == 1
    assert [hold("default").status for _ in range(2)] == [0, 5]
    [listed] = run("pgbroker_holds", "list", "--json").json["holds"]
    assert (listed["tenant"], listed["reason"]) == ("default", "case 7")
    assert [hold("default", "release").status for _ in range(2)] == [0, 5]
    assert run("pgbroker_holds", "list").rows == []
    assert erase("--tenant", "default").status == 5
    entries = models.AuditEntry.objects.order_by("id").values_list("action", "actor", "reason")[:2]
    assert list(entries) == [(f"legal_hold.{each}", listed["placed_by"], "case 7") for each in ("place", "release")]


def test_a_held_tenant_is_skipped_and_reported(shop):
    shop.plant("acme", ADA)
    hold("acme")
    before = shop.find(ADA)
    shop.echo.using(tenant="globex").enqueue(ADA)

    for arguments, jobs in ((BY_TENANT, None), ((*BY_MATCH, "--dry-run"), 1), (BY_MATCH, 1)):
        ran = erase(*arguments)
        assert (ran.status, ran.json["held_tenants"], ran.json["rows"].get("job")) == (3, ["acme"], jobs)

    assert shop.find(ADA) == before
    assert shop.export(*BY_TENANT)[0].status == 0
    hold("acme", "release")
    assert (erase(*BY_MATCH).status, shop.find(ADA)) == (0, [])


def test_dead_letters_of_a_held_tenant_cannot_be_discarded(shop):
    held, free = (shop.die.using(tenant=name).enqueue(email=ADA).id for name in ("acme", "globex"))
    run_jobs(raise_errors=False)
    hold("acme")
    report = broker.discard_jobs([held, free], actor="ops")
    assert (report.ids, [each.job_id for each in report.refusals]) == ((free,), [held])


def test_retention_is_paused_until_hold_is_released(gateway, rows, make_past_partition):  # noqa: F811
    make_past_partition("execution", "execution_old", 120, 92)
    for age in (100, 200):
        rows.run(INSERT_EXECUTION, 1, age)
    rows.run(INSERT_ARCHIVED, 10, 1, 200)
    broker.send_signal("old")
    rows.run("update pgbroker.signal set sent_at = '2001-01-01'")

    def count_after_retention():
        PartitionPruner().tick(gateway, 10)
        WorkflowPruner().tick(gateway, 10)
        return [model.objects.count() for model in (models.Execution, models.ArchivedJob, models.Signal)]

    hold("default")
    assert count_after_retention() == [2, 1, 1]
    assert run("pgbroker_retention", "--json").json["held_tenants"] == ["default"]
    assert "pgbroker_holds" in str(check_retention(SimpleNamespace(gateway=gateway)))
    hold("default", "release")
    assert count_after_retention() == [0, 0, 0]
