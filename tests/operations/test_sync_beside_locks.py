"""A sync leaves to the next one what another transaction holds, tells it by name, and syncs all else."""

from contextlib import contextmanager

import pytest
from django.db import transaction

from django_pgbroker import create_schedule, sync_schedules
from django_pgbroker.models import AuditEntry, Schedule
from django_pgbroker.operations.installation import prepare_database
from django_pgbroker.operations.schedules import schedule_sync
from django_pgbroker.store.errors import EnqueueConflict
from tests.fixtures.schedules import JOB, NOON
from tests.management.commands import run
from tests.operations.beside import beside

HOURLY = {"job": JOB, "cron": "0 * * * *", "tz": "UTC"}
AT_HALF = {**HOURLY, "cron": "30 * * * *"}


@pytest.fixture(autouse=True)
def noon(schedules, monkeypatch):
    """The clock stands, and a sync waits no longer than it has to here."""
    schedules.set_clock(NOON)
    monkeypatch.setattr(schedule_sync, "LOCK_TIMEOUT_MILLISECONDS", 300)


@pytest.fixture
def declare(settings):
    """What the code declares from then on: ``PGBROKER["SCHEDULES"]``."""

    def declare(**schedules):
        settings.PGBROKER = {**settings.PGBROKER, "SCHEDULES": schedules}

    return declare


@contextmanager
def holding(rival, *names):
    """A transaction that holds these schedules."""
    with rival.connection.transaction(force_rollback=True):
        rival.connection.execute("select from pgbroker.schedule where name = any (%s) for update", [list(names)])
        yield


def crons():
    return dict(Schedule.objects.values_list("name", "cron_expression"))


def told(caplog):
    return [each.fields.get("schedule") for each in caplog.records if each.event == "schedule.not_synced"]


def test_what_somebody_holds_is_left_to_the_next_sync_and_all_else_is_synced(rival, declare, caplog):
    declare(held=HOURLY, changed=HOURLY, same=HOURLY, gone=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, changed=AT_HALF, same=HOURLY, new=HOURLY)

    with holding(rival, "held"):
        report = sync_schedules()
        assert crons()["held"] == HOURLY["cron"]

    assert (report.held, report.changed, report.unchanged) == (["held"], ["changed"], ["same"])
    assert (report.created, report.removed, report.refused) == (["new"], ["gone"], {})
    assert told(caplog) == ["held"]
    report = sync_schedules()
    assert (report.held, report.changed) == ([], ["held"])
    assert crons()["held"] == AT_HALF["cron"]
    assert told(caplog) == ["held"]


def test_what_somebody_holds_and_the_code_does_not_declare_any_more_is_put_to_rest_by_the_next_sync(rival, declare):
    declare(held=HOURLY, gone=HOURLY)
    sync_schedules()
    declare()

    with holding(rival, "held"):
        report = sync_schedules()
    assert (report.held, report.removed) == (["held"], ["gone"])
    assert Schedule.objects.get(name="held").removed_at is None

    assert sync_schedules().removed == ["held"]


def test_what_rests_already_is_of_no_interest_to_a_sync_that_passes_by_others(rival, declare):
    declare(resting=HOURLY, held=HOURLY)
    sync_schedules()
    declare(held=HOURLY)
    sync_schedules()

    with holding(rival, "resting", "held"):
        assert sync_schedules().held == ["held"]


def test_what_is_to_come_back_and_is_held_comes_back_with_the_next_sync(rival, declare):
    declare(held=HOURLY)
    sync_schedules()
    declare()
    sync_schedules()
    declare(held=HOURLY)

    with holding(rival, "held"):
        assert sync_schedules().held == ["held"]

    assert sync_schedules().restored == ["held"]


@pytest.mark.parametrize("is_kept", [True, False])
def test_a_name_that_somebody_is_about_to_give_is_left_to_the_next_sync(declare, is_kept):
    declare(first=HOURLY, held=AT_HALF, last=HOURLY)
    with transaction.atomic():
        create_schedule("held", HOURLY, actor="ada")
        with beside(sync_schedules) as (thread, answers):
            thread.start()
        transaction.set_rollback(not is_kept)
    [report] = answers

    assert (report.created, report.held, report.refused) == (["first", "last"], ["held"], {})
    assert AuditEntry.objects.filter(action="schedule.sync").count() == 2
    report = sync_schedules()
    assert (list(report.refused), report.created) == ((["held"], []) if is_kept else ([], ["held"]))


def test_a_tenant_that_somebody_is_about_to_create_costs_its_schedules_alone(rival, declare):
    declare(first=HOURLY, held={**HOURLY, "tenant": "acme"}, last=HOURLY)
    with rival.connection.transaction(force_rollback=True):
        rival.connection.execute("insert into pgbroker.tenant (name) values ('acme')")
        report = sync_schedules()

    assert (report.created, report.held, report.refused) == (["first", "last"], ["held"], {})
    assert sync_schedules().created == ["held"]


def test_a_migrate_tells_what_is_held_and_goes_on(rival, declare, caplog):
    declare(held=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, new=HOURLY)

    with holding(rival, "held"):
        prepare_database("default")

    assert told(caplog) == ["held"]
    assert crons() == {"held": HOURLY["cron"], "new": HOURLY["cron"]}


def test_the_command_says_which_are_held_and_that_it_did_its_work_in_part(rival, declare):
    declare(held=HOURLY)
    sync_schedules()
    declare(held=AT_HALF, new=HOURLY)

    with holding(rival, "held"):
        done = run("pgbroker_schedules", "sync", "--json")

    assert done.status == 3
    assert (done.json["held"], done.json["created"]) == (["held"], ["new"])


def test_beside_a_sync_that_does_not_end_nothing_is_synced(rival, declare):
    declare(new=HOURLY)
    with rival.transaction():
        rival.fetch("lock_schedule_owner", {"owner": "code"})
        with pytest.raises(EnqueueConflict):
            sync_schedules()
    assert not Schedule.objects.exists()
