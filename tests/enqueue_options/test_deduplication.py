"""Unique jobs, debouncing and idempotency keys, for one producer."""

from datetime import timedelta
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker import (
    ConfigurationError,
    Debounce,
    DuplicateJob,
    IdempotencyKeyReused,
    InvalidOption,
    JobHandle,
    JobState,
    Unique,
    enqueue,
    enqueue_many,
    jobs_for,
    open_group,
)
from django_pgbroker.maintenance.limits import JobKeyPruner
from django_pgbroker.models import Job, JobDependency, JobKey
from django_pgbroker.store.statement import expand
from tests.enqueue_options.jobs import FINISHED, STATES, UNSTARTED, arguments_of, move_to

REPLACE = Unique("{k}", on_conflict="replace")


@pytest.fixture(params=["single", "bulk"])
def send(request, make):
    """Enqueue a job through the SQL function for single jobs, or through the general path."""
    other = make("tests.other")
    if request.param == "single":
        return lambda signature: signature.enqueue()
    return lambda signature: enqueue_many([other.using(queue="other").s(), signature])[1]


@pytest.mark.parametrize("state", STATES)
def test_duplicate_handling_depends_on_existing_jobs_state(make, gateway, send, state):
    def repeat(name, idempotency_key=None, v="new", **options):
        producer = make(f"tests.{name}", **options).using(idempotency_key=idempotency_key)
        first = send(producer.s(v="old"))
        assert not first.is_duplicate
        move_to(gateway, first, state)
        before = list(Job.objects.filter(id=first.id).values())
        try:
            second = send(producer.s(v=v))
        except DuplicateJob as error:
            return "error" if error.job_id == first.id else error
        assert second.is_duplicate == (second == first)
        if second == first and before and arguments_of(first) == {"v": "new"}:
            return "replaced"
        assert list(Job.objects.filter(id=first.id).values()) == before
        return "same" if second == first else "new"

    is_finished, is_unstarted = state in FINISHED, state in UNSTARTED
    assert repeat("ignore", unique=Unique("{k}")) == ("new" if is_finished else "same")
    assert repeat("raise", unique=Unique("{k}", on_conflict="raise")) == ("new" if is_finished else "error")
    assert repeat("replace", unique=REPLACE) == ("replaced" if is_unstarted else "new")
    assert repeat("debounce", debounce=Debounce(0, key="{k}")) == ("replaced" if is_unstarted else "new")
    assert repeat("period", unique=Unique("{k}", period=3600)) == (
        "new" if state in ("cancelled", "expired") else "same"
    )
    assert repeat("idempotent", idempotency_key="request", v="old") == "same"


@pytest.mark.oldest
def test_a_list_writes_each_new_key_once(make, rows):
    sync = make(unique=Unique(period=60), tags=["a"])
    signatures = [sync.using(tenant=name, idempotency_key="request").s(2) for name in ("acme", "other")]
    with CaptureQueriesContext(connection) as queries:
        handles = enqueue_many(signatures)

    assert sum("insert into pgbroker.job_key" in query["sql"] for query in queries) == 1
    assert set(JobKey.objects.values_list("job_id", "tenant_id")) == set(Job.objects.values_list("id", "tenant_id"))
    assert rows.one("select count(*) from pgbroker.job_key where held_until > now() + interval '30 s'") == 4
    assert jobs_for("a") == handles[::-1]
    assert [each.enqueue() for each in signatures] == enqueue_many(signatures) == handles


def test_a_list_with_a_known_key_inserts_its_jobs_once(make):
    sync = make(unique=True)
    first = sync.enqueue(2)

    assert [each.id for each in sync.enqueue_many([{"k": 2}, {"k": 3}])] == [first.id, first.id + 1]


def test_the_default_key_is_all_arguments_in_any_spelling(make):
    sync = make(unique=True)
    first = sync.enqueue(v={"a": 1, "b": 2})

    assert sync.enqueue(1, {"b": 2, "a": 1}) == first == JobHandle(first.id, "default")
    assert async_to_sync(sync.aenqueue)(v={"a": 1, "b": 2}).is_duplicate
    assert not any(sync.enqueue(k=k, v={"a": 1, "b": 2}).is_duplicate for k in (2, "1", True))


def test_keys_are_separate_for_tenants_and_job_types_but_not_for_queues(make, send):
    sync, other = make(unique=True), make("tests.second", unique=True)

    assert not any(send(each.s()).is_duplicate for each in (sync, sync.using(tenant="acme"), other))
    with pytest.warns(RuntimeWarning, match="queue"):
        assert send(sync.using(queue="elsewhere").s()).is_duplicate
    assert sorted(JobKey.objects.values_list("tenant__name", flat=True)) == ["acme", "default", "default"]


def test_a_period_is_counted_from_the_enqueue_that_took_the_key(make, gateway, move_clock, send):
    sync = make(unique=Unique(period=timedelta(hours=1)))
    move_to(gateway, send(sync.s()), "completed")
    move_clock("50 minutes")
    assert send(sync.s()).is_duplicate
    move_clock("70 minutes")
    assert not send(sync.s()).is_duplicate
    move_clock("10 hours")
    assert send(sync.s()).is_duplicate, "the job is still waiting"


def test_a_job_that_can_no_longer_start_frees_its_key(make, move_clock):
    sync = make(unique=True)
    sync.using(expires=60).enqueue()
    move_clock("2 minutes")
    assert not sync.enqueue().is_duplicate


def test_duplicates_within_one_call(make, signalled):
    sync = make(unique=REPLACE)
    old = sync.enqueue(k=1, v="a")
    handles = sync.enqueue_many({"k": k, "v": v} for k, v in [(2, "b"), (1, "c"), (2, "d"), (3, "e"), (1, 'f"\\')])

    assert [each.is_duplicate for each in handles] == [False, True, True, False, True]
    assert (handles[1], handles[2], handles[4]) == (old, handles[0], old)
    assert [arguments_of(handles[index])["v"] for index in (0, 1, 3)] == ["d", 'f"\\', "e"]
    assert signalled == [old.id, handles[0].id, handles[3].id]


def test_a_refusal_stores_nothing_and_leaves_the_transaction_usable(make):
    sync = make(unique=Unique(on_conflict="raise"))
    with transaction.atomic():
        first = sync.enqueue(k=1)
        for keys, holder in [((2, 1), first.id), ((2, 2), None)]:
            with pytest.raises(DuplicateJob) as raised:
                sync.enqueue_many({"k": k} for k in keys)
            assert (raised.value.index, raised.value.job_id) == (1, holder)
        second = sync.enqueue(k=2)
    assert list(Job.objects.order_by("id").values_list("id", flat=True)) == [first.id, second.id]


def test_a_rollback_frees_the_key(make, send):
    sync = make(unique=Unique(period=60))
    with transaction.atomic():
        send(sync.s())
        transaction.set_rollback(True)
    assert not send(sync.s()).is_duplicate


def test_repeats_delay_a_debounced_job_up_to_max_wait(make, move_clock):
    index = make(debounce=Debounce(10, max_wait=25, key="{k}"), priority=3)

    def enqueue_at(seconds):
        move_clock(f"{seconds} seconds", stands_still=True)
        job = Job.objects.get(id=index.enqueue(v=seconds).id)
        assert (job.state, job.available_at - job.claim_order) == (JobState.SCHEDULED, timedelta(minutes=3))
        return job.id, (job.available_at - job.created_at).total_seconds()

    assert [enqueue_at(seconds) for seconds in (0, 8, 20, 24, 25)] == [(1, 10), (1, 18), (1, 25), (1, 25), (2, 10)]
    assert arguments_of(JobHandle(1)) == {"v": 24}


def test_replaced_job_keeps_its_claim_order_and_notifies_workers(make, notified_queues, run_until_empty):
    sync = make(unique=REPLACE)
    first = sync.enqueue(v="old")
    assert notified_queues() == {"default"}
    place = Job.objects.get().claim_order

    sync.enqueue(v="new")

    assert notified_queues() == {"default"}
    assert Job.objects.get().claim_order == place
    run_until_empty()
    assert first.result() == "new"


def test_idempotency_key_expires_after_its_window(make, move_clock, send):
    charge = make().using(idempotency_key="request")
    first = send(charge.s())
    move_clock("23 hours")
    assert send(charge.s()) == first
    move_clock("25 hours")
    assert not send(charge.s(k=2)).is_duplicate


def test_an_idempotency_key_cannot_be_reused_for_another_request(make, send):
    charge, refund = make().using(idempotency_key=7), make("tests.refund").using(idempotency_key="7")
    first = send(charge.s(k=1))
    with transaction.atomic():
        for other in (charge.s(k=2), refund.s(k=1), charge.using(group=open_group("g")).s(k=1)):
            with pytest.raises(IdempotencyKeyReused) as raised:
                send(other)
            assert raised.value.job_id == first.id
        assert send(charge.s()) == first
        assert not send(charge.using(tenant="acme").s(k=2)).is_duplicate


@pytest.mark.parametrize("key", [uuid4(), 0, "ü\0\ud800" * 100_000], ids=["uuid", "zero", "long"])
def test_an_idempotency_key_can_be_any_text(make, key):
    charge = make()
    assert enqueue(charge, idempotency_key=key) == enqueue(charge, idempotency_key=str(key))


@pytest.mark.parametrize("key", ["", True, 1.5, b"bytes"])
def test_an_invalid_idempotency_key_is_refused(make, key):
    with pytest.raises(InvalidOption):
        enqueue(make(), idempotency_key=key)


def test_an_idempotency_key_remembers_the_unique_job_that_it_resolved_to(make, gateway):
    sync = make(unique=True)
    first = sync.enqueue()
    assert sync.using(idempotency_key="request").enqueue() == first
    move_to(gateway, first, "completed")

    assert sync.using(idempotency_key="request").enqueue() == first
    assert sync.enqueue() != first


def test_a_repeated_request_adds_no_dependency_and_no_member(make):
    charge = make()
    linked = charge.using(idempotency_key="request", depends_on=charge.enqueue(), group=open_group("g"), name="n")

    assert linked.enqueue() == linked.enqueue()
    assert (Job.objects.count(), JobDependency.objects.count()) == (2, 1)


def test_a_single_enqueue_is_one_statement_and_a_plain_job_touches_no_key(make):
    plain, sync = make("tests.plain"), make(unique=True)
    plain.enqueue(), sync.enqueue()
    with CaptureQueriesContext(connection) as queries:
        plain.enqueue(), sync.enqueue(k=2), sync.enqueue(k=2), plain.using(idempotency_key=1).enqueue()
    # A duplicate also reads the existing job.
    assert ["insert_keyed_job" in query["sql"] for query in queries] == [False, True, True, False, True]


def test_the_sql_function_has_the_current_definition(rows):
    source = rows.one("select prosrc from pg_proc where proname = 'insert_keyed_job_v1'")
    assert " ".join(expand("{{ insert_one_keyed_job }}").split()) in " ".join(source.split())


def test_pruning_deletes_free_keys_and_skips_held_keys(make, gateway, move_clock):
    sync = make(unique=True)
    held = sync.enqueue_many({"k": k} for k in range(5))
    for handle in sync.enqueue_many({"k": k} for k in range(5, 10)):
        handle.cancel(actor="test")
    request = make("tests.charge").using(idempotency_key="request").enqueue()
    pruner = JobKeyPruner()

    def prune():
        while pruner.tick(gateway, 2).has_more:
            pass
        return set(JobKey.objects.values_list("job_id", flat=True))

    assert prune() == {each.id for each in [*held, request]}
    move_clock("25 hours")
    assert prune() == {each.id for each in held}


@pytest.mark.parametrize(
    "options",
    [
        lambda: {"unique": "{k}"},
        lambda: {"unique": Unique("{missing}")},
        lambda: {"unique": Unique("k")},
        lambda: {"unique": Unique(period=-1)},
        lambda: {"unique": Unique(on_conflict="update")},
        lambda: {"unique": REPLACE, "sequence_key": "{v}"},
        lambda: {"unique": True, "debounce": Debounce(1)},
        lambda: {"debounce": 5},
        lambda: {"debounce": Debounce(5, key="{missing}")},
        lambda: {"debounce": Debounce(5, max_wait=4)},
    ],
)
def test_an_invalid_declaration_fails_at_import(declare, options):
    with pytest.raises(ConfigurationError):
        declare("tests.invalid", **options())(lambda k, v: None)
