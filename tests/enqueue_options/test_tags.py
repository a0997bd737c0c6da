"""Tags, from enqueueing to retention."""

import json
from uuid import uuid4

import pytest
from asgiref.sync import async_to_sync
from django.contrib.auth.models import AnonymousUser, User
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from django.utils.functional import SimpleLazyObject

import django_pgbroker as broker
from django_pgbroker import InvalidOption, JobState, jobs_for
from django_pgbroker.maintenance.retention import WorkflowPruner
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobKey, JobTag
from django_pgbroker.runtime.db.connections import open_gateway
from tests.enqueue_options.jobs import STATES, move_to
from tests.factories import ArchivedJobFactory
from tests.fixtures.statistics import analyse_broker_tables
from tests.management.commands import run
from tests.operations.job_actions.bulk_rows import add_waiting_jobs
from tests.store.plans import explain


def test_jobs_are_found_in_every_state_newest_first(make, gateway):
    sync, handles = make(), []
    for state in STATES:
        handles.insert(0, sync.using(tags=["a"], queue=state).enqueue())
        move_to(gateway, handles[0], state)
    sync.using(tags=["A", "ab"]).enqueue()
    other = sync.using(tags="a", tenant="acme").enqueue()

    assert jobs_for("a") == [other, *handles]
    assert jobs_for("a", tenant="default", limit=2) == handles[:2]
    assert jobs_for("a", tenant="nobody") == []


def test_every_way_of_enqueueing_stores_both_kinds_of_tags(make):
    sync = make(tags=["type"])
    tagged = sync.using(tags=iter(["own", "type"]))
    broker.enqueue(sync, tags={"own"})
    sync.apply_async(tags="own")
    tagged.using(idempotency_key=1).enqueue()
    tagged.enqueue_many([{}, {}])
    broker.chain(tagged.s(), broker.chord([tagged.s()], tagged.s())).enqueue()
    with broker.run_group("g", on_completed=tagged.s()) as group:
        group.enqueue(sync, tags=["own"])
    plan = {"job": sync.name, "tags": ["own"]}
    for name, target in {"one": plan, "group": {"run_group": {"jobs": {"a": plan}}}}.items():
        broker.run_schedule_now(broker.create_schedule(name, {"every": 60, **target}, actor="ada"), actor="ada")

    assert len(jobs_for("own")) == len(jobs_for("type")) == Job.objects.count() == 12


def test_equivalent_instances_have_the_same_tag(make):
    dead, key = ArchivedJobFactory(dead=True), JobKey.objects.create(id=uuid4().hex, held_until="2000-01-01T00:00Z")
    handle = make().using(tags=[DeadLetter.objects.get(), key]).enqueue()
    composite = JobTag.objects.first()
    second = broker.enqueue("tests.sync", tags=composite)

    assert jobs_for(ArchivedJob(pk=dead.pk)) == jobs_for(JobKey.objects.get()) == [handle]
    assert jobs_for(f"django_pgbroker.archivedjob:{dead.pk}") == [handle]
    assert jobs_for(composite) == [second]


def test_a_lazy_user_is_a_tag_in_async_code(make):
    sync, user = make(), User.objects.create_user("ada")

    async def view():
        return [await sync.using(tags=SimpleLazyObject(User.objects.get)).aenqueue()], await broker.ajobs_for(user)

    enqueued, found = async_to_sync(view)()
    assert enqueued == found


def test_invalid_tags_store_nothing(make):
    sync = make()
    unsaved = [User(), JobKey(id=uuid4()), User, SimpleLazyObject(AnonymousUser)]
    for tags in [*unsaved, "", "x" * 201, "a\0", "\ud800", 7, [None], [["a"]], b"a", {"a": 1}, map(str, range(101))]:
        with pytest.raises(InvalidOption) as raised:
            broker.enqueue_many([sync.s(), sync.using(tags=tags).s()])
        assert raised.value.index == 1
    assert not Job.objects.exists()
    with pytest.raises(broker.ConfigurationError):
        make("tests.other", tags=[7])


def test_tags_roll_back_and_a_duplicate_adds_its_own(make):
    sync = make(unique=True)
    with transaction.atomic():
        sync.using(tags="rolled back").enqueue()
        transaction.set_rollback(True)
    first, _, last = broker.enqueue_many(sync.using(tags=tag).s(k) for tag, k in [("a", 1), ("b", 1), ("c", 2)])

    assert dict(JobTag.objects.values_list("tag", "job_id")) == {"a": first.id, "b": first.id, "c": last.id}


def test_an_argument_named_tags_is_not_a_tag(declare, run_until_empty):
    label = declare("tests.label")(lambda tags: tags)
    handle = label.enqueue(tags=[1])
    with CaptureQueriesContext(connection) as queries:
        label.enqueue(tags=["a"])
    run_until_empty()

    assert (handle.result(), JobTag.objects.count(), len(queries)) == ([1], 0, 1)


@pytest.mark.oldest
def test_a_job_and_its_tags_take_one_statement(make):
    tagged = make(tags=["a"]).using(tags=["a", 'b "c", {d}'], tenant="acme")
    first = tagged.enqueue()
    with transaction.atomic(), CaptureQueriesContext(connection) as queries:
        second = tagged.enqueue()

    assert len(queries) == 1
    assert jobs_for("a", tenant="acme") == jobs_for('b "c", {d}', tenant="acme") == [second, first]


def test_a_failed_tag_stores_no_job_and_leaves_the_transaction_usable(make):
    sync = make()
    first = sync.enqueue()
    with transaction.atomic():
        connection.cursor().execute("alter table pgbroker.job_tag add check (tag <> 'b')")
        with pytest.raises(broker.BrokerDatabaseError):
            sync.using(tags=["a", "b"]).enqueue()

        assert (Job.objects.get().id, JobTag.objects.count()) == (first.id, 0)
        transaction.set_rollback(True)


def test_tags_survive_retries_and_actions(declare, run_until_empty):
    tag = 'a "b", {c}\\ 100%'
    handle = declare("tests.divide")(lambda by: 1 / by).using(tags=tag).enqueue(0)
    run_until_empty()
    broker.edit_job(handle.id, {"by": 1}, actor="ada")
    clone = broker.clone_job(handle.id, actor="ada")
    broker.redrive_jobs(handle.id, actor="ada")
    run_until_empty()

    assert handle.status() is JobState.COMPLETED
    assert jobs_for(tag) == [clone, handle]
    assert json.loads(run("pgbroker_jobs", "show", str(clone.id), "--json").out)["tags"] == [tag]
    assert "\ntags\t" in run("pgbroker_jobs", "show", str(clone.id)).out


def test_only_the_tags_of_deleted_jobs_are_pruned(make, gateway, rows):
    dead, deleted, live = make(tags=["a", "b", "c"]).enqueue_many([{}] * 3)
    move_to(gateway, dead, "dead")
    move_to(gateway, deleted, "completed")
    rows.run("delete from pgbroker.archived_job where id = %s", deleted.id)
    JobTag.objects.update(created_at="2000-01-01T00:00Z")
    assert jobs_for("a") == [live, dead]

    pruner = WorkflowPruner()
    while pruner.tick(gateway, 2).has_more:
        pass

    assert sorted(JobTag.objects.values_list("job_id", flat=True)) == [dead.id] * 3 + [live.id] * 3


@pytest.mark.drill
@pytest.mark.parametrize("is_stale", [True, False])
def test_searching_and_pruning_read_few_rows(broker_database, gateway, rows, is_stale):
    analyse_broker_tables()
    first, _ = add_waiting_jobs(rows, 50_000)
    rows.run(
        "insert into pgbroker.job_tag (job_id, tenant_id, created_at, tag)"
        " select id, tenant_id, '2000-01-01', (id < %s)::text from pgbroker.job",
        first + 25_000,
    )
    if not is_stale:
        analyse_broker_tables()
    caller = open_gateway("default", "test", enable_seqscan="on", enable_bitmapscan="on", enable_sort="on")
    with caller.connection:
        search = explain(caller, "find_tagged_jobs", {"tag": "true", "tenant": None, "most": 20})
    prune = explain(gateway, "prune_tags", {"after": 0, "days": 1, "batch": 20})

    assert max(*search.rows.values(), *prune.rows.values()) < 100
