"""A sync skips and reports schedules that another transaction has locked, and syncs the rest."""

from contextlib import contextmanager

import pytest
from django.db import transaction

from django_pgbroker import create_schedule, sync_schedules
from django_pgbroker.models import AuditEntry, Schedule
from django_pgbroker.operations.schedules import sync
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.store.errors import EnqueueConflict
from tests.fixtures.schedules import JOB, NOON
from tests.management.commands import run
from tests.operations.threads import in_thread

HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}
AT_HALF = {**HOURLY, "cron": "30 * * * *"}


@pytest.fixture(autouse=True)
def noon(schedules, monkeypatch):
    """Freeze the clock and shorten the sync's lock timeout."""
    schedules.set_clock(NOON)
    monkeypatch.setattr(sync, "LOCK_TIMEOUT_MILLISECONDS", 300)


@pytest.fixture
def declare(settings):
    """Return a function that sets ``PGBROKER["SCHEDULES"]``."""

    def declare(**schedules):
        settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": schedules}

    return declare


@contextmanager
def locking(other_gateway, *names):
    """Lock these schedules for the duration of the block."""
    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute(
            "select from pgbroker.schedule where name = any (%s) for update", [list(names)]
        )
        yield


def crons():
    return dict(Schedule.objects.values_list("name", "cron_expression"))


def logged_as_not_synced(caplog):
    return [each.fields.get("schedule") for each in caplog.records if each.event == "schedule.not_synced"]


def test_locked_schedule_is_left_for_next_sync_and_others_are_synced(other_gateway, declare, caplog):
    declare(held=HOURLY, changed=HOURLY, same=HOURLY, gone=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, changed=AT_HALF, same=HOURLY, new=HOURLY)

    with locking(other_gateway, "held"):
        report = sync_schedules()
        assert crons()["held"] == HOURLY["cron"]

    assert (report.held, report.changed, report.unchanged) == (["held"], ["changed"], ["same"])
    assert (report.created, report.removed, report.refused) == (["new"], ["gone"], {})
    assert logged_as_not_synced(caplog) == ["held"]
    report = sync_schedules()
    assert (report.held, report.changed) == ([], ["held"])
    assert crons()["held"] == AT_HALF["cron"]
    assert logged_as_not_synced(caplog) == ["held"]


def test_locked_undeclared_schedule_is_removed_by_next_sync(other_gateway, declare):
    declare(held=HOURLY, gone=HOURLY)
    sync_schedules()
    declare()

    with locking(other_gateway, "held"):
        report = sync_schedules()
    assert (report.held, report.removed) == (["held"], ["gone"])
    assert Schedule.objects.get(name="held").removed_at is None

    assert sync_schedules().removed == ["held"]


def test_locked_schedule_that_is_already_removed_is_not_reported(other_gateway, declare):
    declare(resting=HOURLY, held=HOURLY)
    sync_schedules()
    declare(held=HOURLY)
    sync_schedules()

    with locking(other_gateway, "resting", "held"):
        assert sync_schedules().held == ["held"]


def test_locked_redeclared_schedule_is_restored_by_next_sync(other_gateway, declare):
    declare(held=HOURLY)
    sync_schedules()
    declare()
    sync_schedules()
    declare(held=HOURLY)

    with locking(other_gateway, "held"):
        assert sync_schedules().held == ["held"]

    assert sync_schedules().restored == ["held"]


@pytest.mark.parametrize("is_kept", [True, False])
def test_uncommitted_schedule_name_is_left_for_next_sync(declare, is_kept):
    declare(first=HOURLY, held=AT_HALF, last=HOURLY)
    with transaction.atomic():
        create_schedule("held", HOURLY, actor="ada")
        with in_thread(sync_schedules) as (thread, results):
            thread.start()
        transaction.set_rollback(not is_kept)
    [report] = results

    assert (report.created, report.held, report.refused) == (["first", "last"], ["held"], {})
    assert AuditEntry.objects.filter(action="schedule.sync").count() == 2
    report = sync_schedules()
    assert (list(report.refused), report.created) == ((["held"], []) if is_kept else ([], ["held"]))


def test_uncommitted_tenant_delays_only_its_own_schedules(other_gateway, declare):
    declare(first=HOURLY, held={**HOURLY, "tenant": "acme"}, last=HOURLY)
    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute("insert into pgbroker.tenant (name) values ('acme')")
        report = sync_schedules()

    assert (report.created, report.held, report.refused) == (["first", "last"], ["held"], {})
    assert sync_schedules().created == ["held"]


def test_migrate_logs_locked_schedules_and_continues(other_gateway, declare, caplog):
    declare(held=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, new=HOURLY)

    with locking(other_gateway, "held"):
        prepare_database("default")

    assert logged_as_not_synced(caplog) == ["held"]
    assert crons() == {"held": HOURLY["cron"], "new": HOURLY["cron"]}


def test_sync_command_lists_locked_schedules_and_exits_with_partial_status(other_gateway, declare):
    declare(held=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, new=HOURLY)

    with locking(other_gateway, "held"):
        done = run("pgbroker_schedules", "sync", "--json")

    assert done.status == 3
    assert (done.json["held"], done.json["created"]) == (["held"], ["new"])


def test_sync_fails_while_another_sync_has_the_lock(other_gateway, declare):
    declare(new=HOURLY)
    with other_gateway.transaction():
        other_gateway.fetch("lock_schedule_owner", {"owner": "code"})
        with pytest.raises(EnqueueConflict):
            sync_schedules()
    assert not Schedule.objects.exists()
