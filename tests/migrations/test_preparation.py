"""``migrate`` creates partitions, the default tenant, and the declared queues and job types."""

from pathlib import Path

import pytest
from pytest_django.fixtures import Settings

from django_pgbroker.domain.errors import ConfigurationError
from tests.migrations.conftest import Database, Project

pytestmark = pytest.mark.slow


def test_daily_period_creates_a_partition_for_each_day_ahead(database: Database, settings: Settings) -> None:
    settings.PGBROKER = {"PARTITION_PERIOD": "day", "PARTITION_DAYS_AHEAD": 10}

    database.migrate()

    assert len(database.partitions() - {"pgbroker.execution_default"}) == 11


def test_deleted_default_tenant_is_restored_and_declared_queues_are_added(
    database: Database, settings: Settings
) -> None:
    database.migrate()
    assert database.query("delete from pgbroker.tenant returning name") == [("default",)]
    settings.PGBROKER = {"QUEUES": {"default": {}, "critical": {"ageing_seconds": 5}}}

    database.migrate()

    assert database.query("select name from pgbroker.tenant") == [("default",)]
    queues = dict(database.query("select name, ageing_seconds from pgbroker.queue"))
    assert (queues["critical"], queues["default"]) == (5, 60)


def test_the_default_queue_exists_before_its_first_job(database: Database) -> None:
    database.migrate()

    assert ("default",) in database.query("select name from pgbroker.queue")


def test_manually_changed_queue_is_not_overwritten(database: Database, settings: Settings) -> None:
    settings.PGBROKER = {"QUEUES": ["default"]}
    database.migrate()
    database.query("update pgbroker.queue set ageing_seconds = 7, paused_at = now() returning id")

    database.migrate()

    assert database.query("select ageing_seconds, paused_at is null from pgbroker.queue") == [(7, False)]


def test_the_job_types_of_installed_apps_are_added(project: Project, tmp_path: Path) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").touch()
    (tmp_path / "shop" / "jobs.py").write_text(
        "from django_pgbroker import job\n\n\n@job('shop.send_receipt')\ndef send_receipt(order_id):\n    pass\n"
    )
    project.apps = ["django_pgbroker", "shop"]
    project.configure()

    project.run("-m", "django", "migrate")

    assert project.database.query("select name from pgbroker.job_type order by name") == [
        ("pgbroker.change_jobs",),
        ("pgbroker.change_run_group",),
        ("pgbroker.release_error",),
        ("pgbroker.reorder_queue",),
        ("shop.send_receipt",),
    ]


def test_migrate_succeeds_while_a_long_transaction_reads_the_history(database: Database, settings: Settings) -> None:
    database.migrate()
    settings.PGBROKER = {"PARTITION_DAYS_AHEAD": 40}
    before = database.partitions()

    with database.connect(autocommit=False) as reader:
        reader.execute("select count(*) from pgbroker.execution")
        database.migrate()
        assert database.partitions() == before

    database.migrate()
    assert database.partitions() > before


def test_invalid_setting_stops_migrate_and_error_names_it(database: Database, settings: Settings) -> None:
    settings.PGBROKER = {"PARTITON_PERIOD": "week"}

    with pytest.raises(ConfigurationError, match="PARTITON_PERIOD"):
        database.migrate()
