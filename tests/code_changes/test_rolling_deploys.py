"""Workers running jobs that were enqueued by older or newer code."""

import json
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from enum import Enum
from itertools import count
from typing import NamedTuple

import pytest
from pydantic import create_model

from django_pgbroker import Concurrency, RateLimit, edit_job, set_limit
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import DeadLetter, Execution, Job, JobPayload
from django_pgbroker.operations.queries.job_detail import read_job
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.payloads import set_upcast_header
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.maintenance.waiting import wait_until


def taking(annotation):
    def handler(value):
        return repr(value)

    handler.__annotations__["value"] = annotation
    return handler


def with_value(old, new, make):
    return taking(old), taking(new), {"value": make(new)}


@dataclass
class Created:
    id: int


@dataclass
class Deleted:
    id: int


#: The old handler, the new handler and the arguments that only the new handler accepts.
CHANGES = {
    "dataclass field": with_value(
        make_dataclass("Line", ["sku"]), make_dataclass("Line", ["sku", ("note", str, "")]), lambda new: new("a", "b")
    ),
    "named tuple field": with_value(
        NamedTuple("Line", [("sku", str)]), NamedTuple("Line", [("sku", str), ("n", int)]), lambda new: new("a", 1)
    ),
    "pydantic field": with_value(
        create_model("Line", sku=str), create_model("Line", sku=str, note=(str, "")), lambda new: new(sku="a", note="b")
    ),
    "enum member": with_value(Enum("Size", "S"), Enum("Size", "S L"), lambda new: new.L),
    "union member": with_value(list[Created], list[Created | Deleted], lambda new: [Created(1), Deleted(1)]),
    "keyword": (lambda sku: None, lambda sku, note="": note, {"sku": "a", "note": "b"}),
    "removed keyword": (lambda sku, note: None, lambda sku: sku, {"sku": "a"}),
}


@pytest.mark.parametrize("change", CHANGES)
def test_an_old_worker_leaves_a_job_to_a_new_worker(deploy, change):
    old, new, arguments = CHANGES[change]
    with freeze_clock() as clock:
        handle = deploy("order", new).enqueue(**arguments)

        deploy("order", old)
        assert [run.state for run in run_jobs()] == [JobState.SCHEDULED]
        assert Job.objects.values_list("attempt", "snoozes").get() == (0, 0)
        assert read_job(handle.id).argument_mismatch

        deploy("order", new)
        clock.advance(60)
        run_jobs()

    assert handle.result() == new(**arguments)


@pytest.mark.parametrize("change", ["dataclass field", "keyword"])
@pytest.mark.parametrize(("version", "seconds"), [(1, 3_600), (2, 0)])
def test_a_removed_field_fails_after_an_hour_or_at_once_for_an_older_version(deploy, change, version, seconds):
    without, with_field, arguments = CHANGES[change]
    with freeze_clock() as clock:
        deploy("order", with_field).enqueue(**arguments)
        deploy("order", without, version=version)
        clock.advance(seconds)
        run_jobs(raise_errors=False)

    assert DeadLetter.objects.count() == 1


@pytest.mark.parametrize("change", ["dataclass field", "keyword"])
def test_an_async_job_waits_too(deploy, start, change):
    _, new, arguments = CHANGES[change]

    async def handler(sku: str = "", value: Created | None = None): ...

    deploy("order", new).enqueue(**arguments)
    deploy("order", handler)
    start()

    wait_until(Execution.objects.exists, "an execution")
    assert Execution.objects.first().outcome == Outcome.SNOOZED


def rename(old):
    return {"account_id": old["account"]}


def export(account_id):
    return account_id


def deploy_version_2(deploy, handler=export, upcaster=rename, **options):
    options.setdefault("concurrency", Concurrency(1, key="{account_id}"))
    return deploy("export", handler, version=2, upcasters={1: upcaster}, **options)


@pytest.mark.parametrize(
    "options", [{}, {"atomic": True}, {"handler": lambda jobs: None, "chunk": 5, "arguments": export}]
)
def test_an_upcast_job_is_limited_by_the_key_of_its_new_arguments(deploy, connect, options):
    old = deploy("export", concurrency=Concurrency(1, key="{account}"))
    running = deploy_version_2(deploy).enqueue(7)
    worker = connect()
    assert worker.claim() == [running.id]
    deploy_version_2(deploy, **options)
    same, other = old.enqueue(7), old.enqueue(8)

    run_jobs()
    assert (same.status(), other.status()) == (JobState.PARKED, JobState.COMPLETED)

    worker.finish()
    run_jobs()
    assert same.status() == JobState.COMPLETED
    assert Execution.objects.filter(job_id=same.id).count() == 1


def test_a_real_worker_runs_upcast_async_jobs_with_limits(deploy, run_until_empty):
    async def handler(account_id):
        return account_id

    handles = deploy("export").enqueue_many([{"account": 7}, {"account": 7}, {"account": 8}])
    deploy_version_2(deploy, handler)
    run_until_empty()

    assert [each.result() for each in handles] == [7, 7, 8]


def test_an_upcast_job_has_the_cost_of_its_new_arguments(deploy):
    deploy("export").enqueue_many([{"account": 10}] * 3)
    rate = RateLimit(1, per=3_600, burst=14, cost="{account_id}")
    deploy_version_2(deploy, upcaster=lambda old: {"account_id": Decimal(10)}, concurrency=None, rate_limit=rate)

    assert [run.state for run in run_jobs()].count(JobState.COMPLETED) == 1


def test_an_unstable_upcaster_does_not_release_a_job_forever(deploy):
    handle, numbers = deploy("export").enqueue(7), count()
    deploy_version_2(deploy, upcaster=lambda old: {"account_id": next(numbers)})

    run_jobs(max_jobs=5)

    assert handle.status() == JobState.COMPLETED


def test_an_edit_replaces_the_upcast_key(deploy, connect):
    old = deploy("export")
    deploy_version_2(deploy).enqueue(7)
    connect().claim()
    handle = old.enqueue(7)
    run_jobs()

    edit_job(handle.id, {"account_id": 8}, actor="ada")
    run_jobs()

    assert handle.result() == 8


def test_upcast_keys_are_only_stored_during_the_claim(deploy, connect):
    deploy("export").enqueue(7)
    [claim] = connect().poll()

    set_upcast_header(CallerGateway(), claim._replace(lease_token=claim.lease_token + 1), json.dumps({"a": 1}))

    assert JobPayload.objects.get().headers is None


def test_zero_limit_survives_renaming_an_argument_in_its_key(deploy):
    deploy("export", concurrency=Concurrency(1, key="{account}")).enqueue(7)
    set_limit("export:{account}", concurrency=0, actor="ada")
    deploy_version_2(deploy).enqueue(7)

    assert run_jobs() == []
