"""Every way to store a sensitive argument delivers it to the handler and leaves no plain text."""

import json
import traceback
from dataclasses import dataclass
from decimal import Decimal

import pytest

from django_pgbroker import (
    Debounce,
    InvalidPayload,
    PayloadTooLarge,
    PgbrokerError,
    Unique,
    chord,
    clone_job,
    create_schedule,
    delete_schedule,
    edit_job,
    edit_schedule,
    enqueue,
    every,
    job,
    redrive_jobs,
    run_schedule_now,
    sync_schedules,
)
from django_pgbroker.models import ArchivedJob, AuditEntry, JobPayload, Schedule
from django_pgbroker.operations.enqueue.manual import enqueue_manually
from django_pgbroker.operations.setup.deploy_check import check_stored
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs
from tests.sensitive_arguments.keys import CARD, MARKER, OLD
from tests.sensitive_arguments.leaks import command, find_leaks

pytestmark = pytest.mark.usefixtures("no_leaks")

ARGUMENTS = {"order": 1, "card": CARD}
KEPT = {"order": 2, "card": "[redacted]"}
PLAN = {"job": "shop.charge", "arguments": ARGUMENTS}


@dataclass
class Card:
    number: str
    limit: Decimal

    def __post_init__(self):
        if self.limit < 0:
            raise ValueError(f"bad {self.number[:-1]}")


@pytest.mark.parametrize("note", ["", "x" * 2000], ids=["row", "file"])
def test_ways_to_enqueue(declare, seen, note, tmp_path):
    charge, arguments = declare(), {**ARGUMENTS, "note": note}
    first, step = charge.enqueue(**arguments), charge.s(**arguments)
    charge.enqueue_many([arguments] * 2)
    (step | step).enqueue()
    chord([step], step).enqueue()
    command("jobs", "enqueue", "shop.charge", "--arguments", json.dumps(arguments))
    edit_job(first.id, arguments, actor="ops")
    edit_job(first.id, {**arguments, **KEPT}, actor="ops")
    clone_job(first.id, actor="ops")
    clone_job(first.id, arguments=KEPT, actor="ops")
    assert_enqueued(charge, order=2, card=CARD, note="")
    assert_not_enqueued(charge, card="other")
    assert find_leaks(tmp_path) == check_stored("default").problems == []
    assert "gAAAA" not in str(list(AuditEntry.objects.values()))
    run_jobs()
    assert seen == [CARD] * 10


@pytest.mark.parametrize(
    "options", [{"debounce": Debounce(0, key="{order}")}, {"unique": Unique("{order}", on_conflict="replace")}]
)
def test_replace_and_redrive(declare, seen, options):
    charge = declare(**options)
    first = charge.enqueue(1, MARKER)
    assert charge.enqueue(1, CARD).id == first.id
    first.cancel()
    redrive_jobs(first.id, actor="ops")
    run_jobs()
    assert seen == [CARD]


def test_typed_values(declare, seen):
    def handler(card: Card, total: Decimal, large: float):
        seen.append(repr((card, total, large)))

    values = (Card(CARD, Decimal("1.50")), Decimal("2.0"), 1e22)
    first = declare(handler).enqueue(*values)
    clone_job(first.id, arguments={"card": "[redacted]", "total": values[1], "large": 1e22}, actor="ops")
    clone_job(first.id, arguments=JobPayload.objects.get(pk=first.id).arguments, actor="ops")
    run_jobs()
    assert seen == [repr(values)] * 3


def test_validation_errors(declare):
    def handler(card: Card | dict): ...

    charge, broken = declare(handler), Card(CARD, Decimal(1))
    broken.limit = Decimal(-1)
    stored = {"card": {"number": CARD, "limit": -1}, "pgbroker.types": {"card": ["class", f"{__name__}:Card"]}}
    for call in (
        lambda: charge.enqueue(broken),
        lambda: charge.enqueue({CARD: object()}),
        lambda: charge.enqueue_many({"card": CARD}),
        lambda: enqueue(charge, [CARD]),
        lambda: enqueue_manually(charge.name, stored, actor="ops"),
        lambda: enqueue_manually(charge.name, {"card": "[redacted]"}, actor="ops"),
        lambda: enqueue_manually(charge.name, {"pgbroker.encrypted": {"card": CARD}}, actor="ops"),
    ):
        with pytest.raises(PgbrokerError) as caught:
            call()
        assert MARKER not in f"{caught.value!r} {traceback.format_exception(caught.value)}"


def test_size_limit_includes_the_encryption(declare, configure):
    configure(PAYLOAD_STORAGE=None)
    with pytest.raises(PayloadTooLarge):
        declare().enqueue(1, "x" * 900)


def test_upcaster_applies_to_a_kept_value(declare, seen):
    old = declare(lambda number: None, sensitive=["number"]).enqueue(CARD)
    declare(version=2, upcasters={1: lambda old: {"order": 1, "card": old["number"] + "!"}})
    clone_job(old.id, arguments=KEPT, actor="ops")
    run_jobs()
    assert seen == [CARD + "!"] * 2


def test_failing_upcaster(declare):
    old = declare(max_attempts=1).enqueue(1, CARD)
    declare(version=2, upcasters={1: lambda old: int(old["card"])})
    assert "[redacted]" in check_stored("default").problems[0].message
    with pytest.raises(InvalidPayload, match="redacted"):
        edit_job(old.id, KEPT, actor="ops")
    run_jobs(raise_errors=False)
    assert "[redacted]" in ArchivedJob.objects.get().error_message


def test_copies_stay_encrypted_without_the_key_or_the_option(declare, configure, seen):
    first = declare().enqueue(1, CARD)
    create_schedule("nightly", {**PLAN, "every": 86400}, actor="ops")
    declare(sensitive=[])
    configure(ENCRYPTION_KEYS=[])
    edit_job(first.id, KEPT, actor="ops")
    run_schedule_now("nightly", actor="ops")
    configure(ENCRYPTION_KEYS=[OLD])
    run_jobs()
    assert seen == [CARD] * 2


def test_earlier_release_cannot_pass_a_token_as_the_value(declare):
    declare().enqueue(1, CARD)
    assert JobPayload.objects.get().arguments.keys() == {"order", "pgbroker.encrypted"}


def test_sync_compares_plain_text(declare, configure, seen):
    declare(schedule=every(86400, arguments=ARGUMENTS))
    [name] = sync_schedules().created
    stored = Schedule.objects.get().definition
    assert sync_schedules().unchanged == [name]
    assert Schedule.objects.get().definition == stored
    declare(schedule=every(86400, arguments={"order": 1, "card": MARKER}))
    assert sync_schedules().changed == [name]
    run_schedule_now(name, actor="ops")
    run_jobs()
    assert seen == [MARKER]
    configure(ENCRYPTION_KEYS=[])
    assert list(sync_schedules().refused) == [name]


def test_sync_encrypts_an_existing_schedule(declare):
    schedule = every(86400, arguments={"order": 1, "card": "earlier"})
    declare(schedule=schedule, sensitive=[])
    sync_schedules()
    declare(schedule=schedule)
    assert sync_schedules().changed
    assert "earlier" not in str(Schedule.objects.get().definition)


def test_group_template(declare, seen, tmp_path):
    declare()
    create_schedule("nightly", {"run_group": {"jobs": {"job": PLAN}, "on_ended": PLAN}, "every": 86400}, actor="ops")
    command("schedules", "edit", "nightly", "--every", "2d")
    run_schedule_now("nightly", actor="ops")
    run_jobs()
    assert (seen, find_leaks(tmp_path)) == ([CARD] * 2, [])
    delete_schedule("nightly", actor="ops")
    assert "gAAAA" not in str(list(AuditEntry.objects.values()))


def test_schedule_does_not_hand_its_secret_to_another_job_type(declare):
    job("shop.echo", sensitive=["card"])(declare().handler)
    create_schedule("nightly", {**PLAN, "every": 86400}, actor="ops")
    with pytest.raises(InvalidPayload):
        edit_schedule("nightly", {"job": "shop.echo", "arguments": KEPT, "every": 86400}, actor="ops")


@pytest.mark.parametrize("note", ["", "x" * 2000], ids=["row", "file"])
def test_dicts_keep_their_order_inside_and_beside_a_sensitive_argument(declare, seen, note):
    def handler(card, row, note):
        seen.append([*card, *card[MARKER], *row])

    arguments = {"card": {MARKER: {"b": 1, "a": 2}, "a": 2}, "row": {"surname": 1, "id": 2}, "note": note}
    first = declare(handler).enqueue(**arguments)
    clone_job(first.id, actor="ops")
    edit_job(first.id, {**arguments, "card": "[redacted]"}, actor="ops")
    create_schedule("s", {"job": "shop.charge", "every": 3600, "arguments": arguments}, actor="ops")
    run_schedule_now("s", actor="ops")
    run_jobs()

    assert seen == [[MARKER, "a", "b", "a", "surname", "id"]] * 3


@pytest.mark.parametrize("card", [CARD.encode(), {CARD}, {7: CARD}])
def test_the_text_of_a_sensitive_value_of_any_type_is_redacted(declare, run_until_empty, card):
    def handler(card):
        raise ValueError(f"Declined {CARD}")

    declare(handler, max_attempts=1).enqueue(card)
    run_until_empty()

    assert ArchivedJob.objects.get().error_message == "Declined [redacted]"
