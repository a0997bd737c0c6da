"""Test a worker that serves all queues, by default or with ``*`` in ``--queues``."""

import pytest
from django.core.management import call_command

from django_pgbroker import create_schedule, edit_schedule
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Worker
from tests.maintenance.waiting import wait_until


@pytest.fixture
def where(declare):
    return declare("tests.where")(lambda ctx: ctx.queue)


@pytest.mark.parametrize(
    "changes",
    [{"LISTEN": False, "POLL_MAX_SECONDS": 0.1}, {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 3600}],
    ids=["by polling", "by notification"],
)
def test_existing_and_later_queues_are_served_and_shown(where, start, settings, changes):
    settings.PGBROKER = changes
    earlier = where.using(queue="earlier").enqueue()
    start("mail:5,*:2")
    wait_until(lambda: earlier.status() is JobState.COMPLETED, "the first job runs")
    later = where.using(queue="later").enqueue()
    wait_until(lambda: later.status() is JobState.COMPLETED, "the second job runs", seconds=30)
    assert (earlier.result(), later.result()) == ("earlier", "later")
    assert Worker.objects.get().queues.items() >= {"mail": 5, "default": 2, "earlier": 2, "later": 2}.items()


def test_until_empty_includes_a_queue_that_the_last_job_created(where, declare, run_until_empty, settings):
    settings.PGBROKER = {"LISTEN": False, "POLL_MAX_SECONDS": 3600}
    handles = []
    declare("tests.first")(lambda: handles.append(where.using(queue="later").enqueue())).enqueue()
    assert run_until_empty("*") == 0
    assert handles[0].result() == "later"


def test_strict_order_puts_other_queues_in_the_place_of_the_star(declare, run_until_empty, settings):
    settings.PGBROKER = {"PREFETCH_LIMIT": 0, "POLL_MAX_SECONDS": 0.1}
    order = []
    note = declare("tests.note")(lambda ctx: order.append(ctx.queue))
    for queue in ("last", "other", "first"):
        note.using(queue=queue).enqueue()
    run_until_empty("first,*,last", concurrency=1, is_strict=True)
    assert order == ["first", "other", "last"]


def test_queue_that_only_a_newer_deploy_declares_is_served(where, start, settings):
    quick = {"POLL_MAX_SECONDS": 0.1}
    settings.PGBROKER = {**quick, "QUEUES": ["default"]}
    start("*")
    wait_until(Worker.objects.exists, "the worker starts")
    settings.PGBROKER = {**quick, "QUEUES": {"default": {}, "newer": {"fair": True, "concurrency": 1}}}
    handle = where.using(queue="newer").enqueue()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the job runs")


@pytest.mark.usefixtures("broker_database")
@pytest.mark.parametrize("option", ["--until-empty", "--burst"])
def test_a_plain_worker_serves_every_queue(where, declare, option):
    handles = [where.using(queue="chosen").enqueue()]
    first = declare("tests.first", queue="mail")(lambda: handles.append(where.using(queue="later").enqueue()))
    first.enqueue()
    call_command("pgbroker_worker", option)
    assert [each.result() for each in handles] == ["chosen", "later"]


def test_the_queues_of_schedules_and_the_outbox_have_a_worker_before_their_first_job(where, run_until_empty, settings):
    yearly = {"job": where.name, "cron": "@yearly"}
    settings.PGBROKER = {"OUTBOX": {"orders": {"url": "dummy://"}}, "SCHEDULES": {"a": yearly | {"queue": "declared"}}}
    create_schedule("b", yearly | {"queue": "created"}, actor="ada")
    edit_schedule("b", yearly | {"queue": "edited"}, actor="ada")
    run_until_empty("*")
    assert Worker.objects.get().queues.keys() >= {"outbox", "declared", "created", "edited"}
