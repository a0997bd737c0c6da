"""Bulk enqueueing: ordering, atomicity, errors that report the item's index, and query counts."""

import asyncio
import pickle
import threading
from contextlib import suppress
from dataclasses import fields
from itertools import pairwise

import pytest
from asgiref.sync import sync_to_async
from django.contrib.auth.models import Group
from django.db import connection, connections, transaction
from django.test.utils import CaptureQueriesContext

from django_pgbroker import (
    BrokerDatabaseError,
    CyclicDependency,
    ForeignDependency,
    InvalidArguments,
    InvalidOption,
    InvalidPayload,
    JobHandle,
    JobState,
    Linear,
    MissingDependency,
    NameTaken,
    aenqueue_many,
    chain,
    chord,
    clone_job,
    enqueue_many,
    group,
    open_group,
)
from django_pgbroker.domain.options import EnqueueOptions, JobOptions
from django_pgbroker.models import Job, JobDependency, JobPayload
from django_pgbroker.operations.enqueue import insert
from django_pgbroker.signals import job_enqueued
from operations.jobs import add, note, take_anything
from tests.maintenance.waiting import wait_until


@pytest.fixture(params=[5_000, 2], ids=["one statement", "several statements"])
def batch_size(request, monkeypatch):
    monkeypatch.setattr(insert, "BATCH_JOBS", request.param)


def arguments_of(handles):
    stored = dict(JobPayload.objects.values_list("job_id", "arguments"))
    return [stored[handle.id] for handle in handles]


def test_the_typed_options_are_the_fields_of_job_options():
    assert EnqueueOptions.__annotations__ == {each.name: each.type for each in fields(JobOptions)}


def test_handles_and_claim_order_follow_the_input(observer, batch_size):
    handles = add.enqueue_many({"left": number} for number in range(7))

    assert arguments_of(handles) == [{"left": number} for number in range(7)]
    assert list(Job.objects.order_by("claim_order", "id").values_list("id", flat=True)) == [h.id for h in handles]


def test_each_signature_keeps_its_type_and_options(observer, batch_size):
    signatures = [note.s("a"), add.using(delay=60, tenant="new").s(1), note.using(queue="fresh").s("b"), note.s("c")]

    handles = enqueue_many(iter(signatures))

    jobs = Job.objects.in_bulk()
    assert [(j.job_type.name, j.queue.name, j.tenant.name, j.state) for j in (jobs[h.id] for h in handles)] == [
        ("tests.note", "notes", "default", JobState.PENDING),
        ("tests.add", "default", "new", JobState.SCHEDULED),
        ("tests.note", "fresh", "default", JobState.PENDING),
        ("tests.note", "notes", "default", JobState.PENDING),
    ]
    assert arguments_of(handles) == [{"text": "a"}, {"left": 1}, {"text": "b"}, {"text": "c"}]
    assert len(jobs) == 4


@pytest.mark.parametrize("is_bound_on_server", [False, True])
def test_text_arrives_unchanged(observer, monkeypatch, is_bound_on_server):
    texts = ['"', "\\", "'; --", "%s %(x)s", "{a,b}", "NULL", "\n\t", "żółć 🙂", ""]
    connection.close()
    monkeypatch.setitem(connection.settings_dict["OPTIONS"], "server_side_binding", is_bound_on_server)
    try:
        handles = note.using(correlation_id='%s "x" \\').enqueue_many({"text": text} for text in texts)
    finally:
        connection.close()

    assert arguments_of(handles) == [{"text": text} for text in texts]
    assert set(JobPayload.objects.values_list("correlation_id", flat=True)) == {'%s "x" \\'}


def test_only_the_jobs_with_headers_store_them(observer):
    plain, with_policy = enqueue_many([add.s(1), add.using(retry=Linear(5)).s(2)])

    assert JobPayload.objects.get(headers__isnull=True).job_id == plain.id
    assert JobPayload.objects.get(job_id=with_policy.id).headers


def test_large_arguments_are_split_across_statements(observer, monkeypatch):
    note.enqueue("")
    monkeypatch.setattr(insert, "BATCH_CHARACTERS", 1_500)
    arguments = [{"text": letter * 1_000} for letter in "abcdef"]

    with CaptureQueriesContext(connection) as queries:
        handles = note.enqueue_many(arguments)

    assert sum("insert into" in query["sql"] for query in queries) == 3
    assert arguments_of(handles) == arguments


def test_an_empty_iterable_runs_no_query(observer, django_assert_num_queries):
    with django_assert_num_queries(0):
        assert add.enqueue_many([]) == enqueue_many(iter(())) == []


def test_the_jobs_join_the_callers_transaction(observer, batch_size):
    with suppress(ZeroDivisionError), transaction.atomic():
        add.enqueue_many([{"left": 1}] * 3)
        raise ZeroDivisionError
    with transaction.atomic():
        kept = add.enqueue_many([{"left": 2}] * 3)
        assert observer.job_ids() == []

    assert observer.job_ids() == [handle.id for handle in kept]


def test_one_call_uses_one_subtransaction(observer, batch_size):
    with transaction.atomic():
        add.enqueue_many([{"left": 1}] * 100)

    assert observer.value("select count(distinct xmin::text) from pgbroker.job") == 1


@pytest.mark.parametrize(
    ("make_item", "error"),
    [
        (lambda: take_anything.s(value=object()), InvalidPayload),
        (lambda: add.using(priority=1000).s(1), InvalidOption),
        (lambda: add, InvalidOption),
        (lambda: add.using(using="other").s(1), InvalidOption),
        (lambda: add.using(depends_on=10**9).s(1), MissingDependency),
        (lambda: add.using(depends_on="nobody").s(1), MissingDependency),
        (lambda: add.using(key="first").s(1), NameTaken),
        (lambda: add.using(key="stored").s(1), NameTaken),
    ],
)
def test_invalid_signature_error_has_its_index_and_nothing_is_stored(observer, batch_size, make_item, error):
    stored = add.using(key="stored").enqueue(0)
    good = [add.using(key="first", depends_on=stored).s(1), add.s(2), add.s(3)]

    with transaction.atomic():
        with pytest.raises(error) as raised:
            enqueue_many([*good, make_item(), add.s(4)])
        Group.objects.create(name="the transaction is still usable")

    assert raised.value.index == 3
    assert "index 3" in str(raised.value)
    assert observer.job_ids() == [stored.id]


@pytest.mark.parametrize(("item", "error"), [({"lfet": 1}, InvalidArguments), (7, InvalidPayload)])
def test_invalid_arguments_error_has_their_index(observer, item, error):
    with pytest.raises(error, match="index 1") as raised:
        add.enqueue_many([{"left": 1}, item])

    assert str(pickle.loads(pickle.dumps(raised.value))) == str(raised.value)
    assert observer.job_ids() == []


@pytest.mark.parametrize("given", [{}, {"left": 1}, "text", None])
def test_a_value_that_is_not_a_list_of_items_is_refused(observer, given):
    with pytest.raises(InvalidOption, match="iterable"):
        add.enqueue_many(given)


def test_a_database_error_in_a_later_statement_stores_nothing(observer, batch_size):
    observer.connection.execute("alter table pgbroker.job add constraint no_nine check (priority <> 9)")
    try:
        with pytest.raises(BrokerDatabaseError):
            enqueue_many(add.using(priority=number).s(1) for number in range(10))
    finally:
        observer.connection.execute("alter table pgbroker.job drop constraint no_nine")

    assert observer.job_ids() == []


def test_an_item_can_depend_on_the_key_of_an_earlier_item(observer):
    first, second = enqueue_many([add.using(key="a").s(1), add.using(depends_on="a").s(2)])

    assert list(JobDependency.objects.values_list("job_id", "depends_on_job_id")) == [(second.id, first.id)]
    assert second.status() is JobState.BLOCKED


def test_a_cycle_between_two_items_is_refused(observer):
    one, other = open_group("one"), open_group("other")

    with pytest.raises(CyclicDependency, match="index 1"):
        enqueue_many([add.using(group=one, depends_on=other).s(1), add.using(group=other, depends_on=one).s(2)])


def test_members_are_counted(observer, batch_size):
    invoices = open_group("invoices")

    add.using(group=invoices).enqueue_many([{"left": 1}] * 5)

    assert invoices.progress().members == 5


def test_calls_with_the_same_keys_in_opposite_orders_do_not_deadlock(observer):
    add.enqueue(0)
    outcomes = []

    def enqueue_keys(keys):
        try:
            outcomes.append(len(enqueue_many(add.using(key=key).s(1) for key in keys)))
        except Exception as error:
            outcomes.append(type(error))
        finally:
            connections.close_all()

    # Both calls wait for "b". In input order, they would by then hold "a" and "c", and then wait for each other.
    threads = [threading.Thread(target=enqueue_keys, args=[keys]) for keys in ("abc", "cba")]
    with transaction.atomic():
        add.using(key="b").enqueue(1)
        for thread in threads:
            thread.start()
        waiting = (
            "select count(*) from pg_stat_activity where wait_event_type = 'Lock' and datname = current_database()"
        )
        wait_until(lambda: observer.value(waiting) == 2, "both calls wait")
        transaction.set_rollback(True)
    for thread in threads:
        thread.join(30)

    assert set(outcomes) == {3, NameTaken}


def test_the_async_versions_enqueue(observer):
    async def enqueue_all():
        try:
            return [
                *await add.aenqueue_many([{"left": 1}]),
                *await add.using(priority=5).aenqueue_many([{"left": 2}]),
                *await aenqueue_many([add.s(3)]),
            ]
        finally:
            await sync_to_async(connections.close_all)()

    assert arguments_of(asyncio.run(enqueue_all())) == [{"left": 1}, {"left": 2}, {"left": 3}]


def test_job_enqueued_is_sent_for_every_job_and_for_a_clone(observer):
    sent = []

    def remember(sender, job_id, **_):
        sent.append((sender, job_id))

    job_enqueued.connect(remember)
    try:
        first, second = enqueue_many([add.s(1), note.s("a")])
        clone_job(first.id, actor="ops")
    finally:
        job_enqueued.disconnect(remember)

    assert sent == [(add, first.id), (note, second.id), (add, observer.job_ids()[-1])]


@pytest.mark.parametrize(
    ("build", "jobs", "edges"),
    [
        (group, 1_000, 0),
        (chain, 1_000, 999),
        (lambda steps: chord(steps, add.s(0)), 1_001, 1),
        (lambda steps: chain(add.s(0), group(steps), add.s(0)), 1_002, 1_001),
    ],
    ids=["group", "chain", "chord", "group in a chain"],
)
def test_a_workflow_of_a_thousand_jobs_takes_few_queries(observer, build, jobs, edges):
    add.enqueue(0)

    with CaptureQueriesContext(connection) as queries:
        build([add.s(number) for number in range(1_000)]).enqueue()

    assert len(queries) <= 30
    assert (Job.objects.count() - 1, JobDependency.objects.count()) == (jobs, edges)


def test_each_step_of_a_chain_waits_for_the_previous_one(observer, batch_size):
    chain(add.s(number) for number in range(5)).enqueue()

    ids = observer.job_ids()
    assert sorted(JobDependency.objects.values_list("depends_on_job_id", "job_id")) == list(pairwise(ids))
    assert [JobHandle(each).status() for each in ids] == [JobState.PENDING] + [JobState.BLOCKED] * 4


def test_a_chain_cannot_cross_tenants(observer):
    with pytest.raises(ForeignDependency):
        chain(add.s(1), add.using(tenant="other").s(2)).enqueue()

    assert observer.job_ids() == []
