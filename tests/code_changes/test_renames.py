"""A renamed job type keeps its limits and everything that operators have set."""

import threading

import pytest
from django.db import connection

from django_pgbroker import (
    CircuitBreaker,
    Concurrency,
    RateLimit,
    close_breaker,
    disable_schedule,
    every,
    job,
    open_breaker,
    quarantine_job_type,
    release_job_type,
    reset_limit,
    set_limit,
)
from django_pgbroker.maintenance.retention import RETENTION_TASKS
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.models import ArchivedJob, Breaker, Job, JobType, Limit, Schedule
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import list_declared_breakers, sync_limits
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.failures.breakers import declare_breakers
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.limit_enforcement.claimers import ids


@pytest.mark.parametrize("reset_name", ["old", "new"])
@pytest.mark.parametrize(
    ("concurrency", "suffix"),
    [(None, ""), (5, ""), (Concurrency(5, key="{account}", per_tenant=True), ":per-tenant:{account}")],
)
def test_zero_limit_applies_to_both_names_until_reset(deploy, concurrency, suffix, reset_name):
    first = deploy("old", concurrency=concurrency).enqueue()
    set_limit(f"old{suffix}", concurrency=0, actor="ada")
    second = deploy("new", aliases=["old"], concurrency=concurrency).enqueue()

    assert run_jobs() == []
    assert Limit.objects.get().name == f"new{suffix}"
    assert reset_limit(reset_name + suffix, actor="ada")
    assert sorted(run.id for run in run_jobs()) == ids([first, second])


@pytest.mark.parametrize("concurrency", [None, 5])
def test_zero_limit_survives_old_worker_restart_and_alias_removal(deploy, concurrency):
    deploy("old", concurrency=concurrency).enqueue()
    set_limit("old", concurrency=0, actor="ada")
    deploy("new", aliases=["old"], concurrency=concurrency).enqueue()

    for name, aliases in [("old", []), ("new", ["old"]), ("new", [])]:
        deploy(name, aliases=aliases, concurrency=concurrency)
        assert run_jobs() == []
        assert Limit.objects.get().name == name


@pytest.mark.parametrize("names", [["old", "new"], ["new", "old"]])
def test_the_newest_override_wins_if_both_names_have_one(deploy, names):
    for value, name in enumerate(names, start=1):
        deploy(name, concurrency=5)
        set_limit(name, concurrency=value, actor="ada")

    deploy("new", aliases=["old"], concurrency=5)

    assert list(Limit.objects.values_list("name", "maximum")) == [("new", 2)]


def test_a_shared_limit_keeps_its_name(deploy):
    deploy("old", concurrency=Concurrency(1, name="old"))
    deploy("new", aliases=["old"], concurrency=Concurrency(1, name="old"))

    assert Limit.objects.get().name == "old"


@pytest.mark.parametrize(
    "options", [{"concurrency": 1}, {"rate_limit": RateLimit(1, per=3600)}, {"sequence_key": "{account}"}]
)
def test_a_job_that_started_under_the_old_name_counts(deploy, connect, options):
    first = deploy("old", **options).enqueue()
    assert connect().claim() == [first.id]

    deploy("new", aliases=["old"], **options).enqueue()

    assert connect().claim() == []


def test_an_alias_that_is_first_used_after_the_worker_started_is_limited(deploy, connect):
    new = deploy("new", aliases=["old"], concurrency=1)
    worker = connect()
    with connection.cursor() as cursor:
        cursor.execute("select pgbroker.enqueue('old'), pgbroker.enqueue('old')")
    new.enqueue()

    assert worker.claim() == [1]


def test_a_quarantine_applies_to_the_new_name(deploy):
    deploy("old").enqueue()
    quarantine_job_type("old", actor="ada")
    deploy("new", aliases=["old"]).enqueue()

    assert run_jobs() == []
    release_job_type("new", actor="ada")
    assert len(run_jobs()) == 2


def test_a_starting_worker_does_not_undo_a_concurrent_release(deploy, rows, race):
    deploy("old")
    quarantine_job_type("old", actor="ada")
    deploy("new", aliases=["old"])
    rows.run("update pgbroker.job_type set quarantined_at = null where name = 'new'")

    race(lambda: release_job_type("new", actor="ada"), lambda: sync_limits("default"))

    assert not JobType.objects.exclude(quarantined_at=None).exists()


@pytest.mark.parametrize("closed_name", ["type:old", "type:new"])
def test_an_open_breaker_stays_open_until_it_is_closed(deploy, connect, closed_name):
    first = deploy("old", breaker=CircuitBreaker()).enqueue()
    connect()
    open_breaker("type:old", actor="ada")
    second = deploy("new", aliases=["old"], breaker=CircuitBreaker()).enqueue()

    assert connect().claim() == []
    assert list(Breaker.objects.exclude(state=0).values_list("name", "changed_by", "probes_at")) == [
        ("type:new", "ada", None)
    ]
    assert close_breaker(closed_name, actor="ada")
    assert connect().claim() == ids([first, second])


def test_a_starting_worker_does_not_reopen_a_breaker_that_is_being_closed(deploy, gateway, race):
    deploy("old", breaker=CircuitBreaker())
    declare_breakers(gateway, list_declared_breakers())
    open_breaker("type:old", actor="ada")
    deploy("new", aliases=["old"], breaker=CircuitBreaker())

    race(lambda: close_breaker("type:new", actor="ada"), lambda: declare_breakers(gateway, list_declared_breakers()))

    assert not Breaker.objects.exclude(state=0).exists()


def test_zero_limit_set_during_deploy_is_kept(deploy, race):
    deploy("old", concurrency=5)
    registry.forget("old")
    job("new", aliases=["old"], concurrency=5)(lambda: None)
    declare_names("default")

    race(lambda: set_limit("new", concurrency=0, actor="ada"), lambda: sync_limits("default"))

    assert list(Limit.objects.values_list("name", "maximum")) == [("new", 0)]


def test_a_disabled_schedule_stays_disabled(deploy):
    deploy("old", schedule=every(60))
    disable_schedule("old", actor="ada")
    before = Schedule.objects.get()

    deploy("new", aliases=["old"], schedule=every(60))

    after = Schedule.objects.get()
    assert (after.pk, after.name, after.definition["job"], after.is_enabled) == (before.pk, "new", "new", False)


@pytest.mark.parametrize("name", ["old", "new"])
def test_a_retention_rule_matches_both_names(deploy, settings, name):
    settings.PGBROKER = {"RETENTION_DAYS": 1, "RETENTION": {"rules": [{"job_type": name, "days": 30}]}}
    deploy("old").enqueue()
    deploy("new", aliases=["old"]).enqueue()
    prepare_database("default")

    with freeze_clock() as clock:
        run_jobs()
        clock.advance(days=2)
        MaintenanceRunner("default", RETENTION_TASKS, threading.Event()).run_once()

    assert ArchivedJob.objects.count() == 2


def test_a_route_for_the_old_name_applies(deploy, settings):
    settings.PGBROKER = {"ROUTES": {"old": "mail", "*": "other"}}

    deploy("new", aliases=["old"]).enqueue()

    assert Job.objects.get().queue.name == "mail"


def test_a_worker_with_aliases_registers_again(deploy, connect, rows):
    deploy("old")
    deploy("new", aliases=["old", "zero"])
    session = connect().session
    rows.run("delete from pgbroker.worker")

    assert session.ensure_registered(session.gateway)
