"""Jobs that were stored by older code: upcasters and ``pgbroker_check``."""

import json
from dataclasses import dataclass
from decimal import Decimal
from io import StringIO
from uuid import UUID

import pytest
from django.contrib.auth.models import User
from django.core.management import CommandError, call_command

from django_pgbroker import ConfigurationError, JobFailed, create_schedule
from django_pgbroker.models import JobPayload
from django_pgbroker.registry import registry
from tests.admin.pages import list_url
from tests.typed_arguments.values import Line

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("broker_database")]


@pytest.fixture
def deploy(declare):
    def deploy(handler, **options):
        registry.forget("tests.charge")
        return declare("tests.charge", max_attempts=1, **options)(handler)

    return deploy


def check(*flags):
    out, has_passed = StringIO(), True
    try:
        call_command("pgbroker_check", "--json", *flags, stdout=out)
    except CommandError:
        has_passed = False
    report = json.loads(out.getvalue())
    assert has_passed == all(each["level"] == "warning" for each in report["problems"])
    return [(each["level"], each["schedule"] or each["job_ids"]) for each in report["problems"]]


def charge(amount: Decimal):
    return amount * 2


def from_cents(arguments):
    return {"amount": Decimal(arguments["cents"]) / 100}


def test_each_job_is_upcast_from_its_own_version(deploy, run_until_empty):
    handles = [
        deploy(lambda pennies: None).enqueue(150),
        deploy(lambda cents: None, version=2).enqueue(150),
        deploy(lambda cents: None, version=3).enqueue(150),
    ]
    upcasters = {3: from_cents, 1: lambda old: {"cents": old["pennies"]}}
    handles.append(deploy(charge, version=4, upcasters=upcasters).enqueue(Decimal("1.5")))

    assert check() == []
    run_until_empty()

    assert [each.result() for each in handles] == [Decimal(3)] * 4


@dataclass
class OldLine:
    cost: Decimal


def test_a_changed_class_is_upcast_as_a_dict_and_async_jobs_can_use_the_orm(deploy, run_until_empty):
    def old(line: OldLine, key: str): ...

    async def new(line: Line, key: UUID):
        return line, key

    def upcast(arguments):
        return {**arguments, "line": {"price": arguments["line"]["cost"] + User.objects.count()}}

    handle = deploy(old).enqueue(OldLine(Decimal(2)), str(UUID(int=1)))
    deploy(new)
    assert check() == [("error", [handle.id])]

    deploy(new, version=2, upcasters={1: upcast})
    run_until_empty()

    assert handle.result() == (Line(Decimal(2)), UUID(int=1))


@pytest.mark.parametrize("upcaster", [lambda old: None, lambda old: old["nothing"], lambda old: {"amount": "x"}])
def test_a_broken_upcaster_fails_the_check_and_the_job(deploy, run_until_empty, upcaster):
    handle = deploy(lambda cents: None).enqueue(150)
    deploy(charge, version=2, upcasters={1: upcaster})
    assert check() == [("error", [handle.id])]

    run_until_empty()

    with pytest.raises(JobFailed):
        handle.result()
    assert check() == []
    assert check("--dead-letters") == [("error", [handle.id])]


@pytest.mark.parametrize("upcasters", [{2: dict}, {0: dict}, {"1": dict}, {1: "dict"}, [dict]])
def test_invalid_upcasters_are_refused(deploy, upcasters):
    with pytest.raises(ConfigurationError, match="upcasters"):
        deploy(charge, version=2, upcasters=upcasters)


def test_the_check_finds_each_kind_of_problem(deploy, declare, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.setup.deploy_check._BATCH", 2)
    old = deploy(lambda **anything: None)
    unknown, missing = old.enqueue(cents=1), old.using(delay=60).enqueue()
    plain = old.enqueue_many([{"amount": "10"}] * 7)
    create_schedule("nightly", {"job": old.name, "every": 3600}, actor="test")
    newer = deploy(charge, version=2).enqueue(Decimal(1))
    removed, _ = (declare(name)(charge).enqueue(Decimal(1)) for name in ("tests.removed", "tests.renamed"))
    registry.forget("tests.removed")
    registry.forget("tests.renamed")
    deploy(charge, aliases=["tests.renamed"])

    assert check() == [
        *(("error", [each.id]) for each in (unknown, missing, newer, removed)),
        ("warning", [each.id for each in plain[:5]]),
        ("error", "nightly"),
    ]


def test_the_output_is_short_and_printable(deploy):
    def upcast(old):
        raise ValueError(old["text"])

    deploy(lambda text: None).enqueue_many({"text": f"\x1b[2J{number}"} for number in range(100))
    deploy(charge, version=2, upcasters={1: upcast})
    out = StringIO()

    with pytest.raises(CommandError):
        call_command("pgbroker_check", stdout=out)

    assert "\x1b" not in out.getvalue()
    assert 2 < len(out.getvalue().splitlines()) < 30


@pytest.mark.parametrize(("upcaster", "shown"), [(from_cents, "1.5"), (lambda old: 1 / 0, None)])
def test_the_admin_edits_the_upcast_arguments(deploy, admin_client, upcaster, shown):
    handle = deploy(lambda cents: None).enqueue(150)
    deploy(charge, version=2, upcasters={1: upcaster})
    url = f"{list_url('job')}{handle.id}/edit/"

    assert admin_client.post(url).context["form"]["argument.amount"].value() == shown
    admin_client.post(url, {"confirmed": "1", "argument.amount": "2.50"})

    payload = JobPayload.objects.get()
    assert (payload.version, payload.arguments) == (2, {"amount": "2.50", "pgbroker.types": {"amount": "decimal"}})
