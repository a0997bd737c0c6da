"""Edits, clones and redrives rebuild the keys and steps that depend on a job's arguments."""

import pytest
from django.db import transaction

from django_pgbroker import (
    ActionRefused,
    Debounce,
    IdempotencyKeyReused,
    Unique,
    clone_job,
    edit_job,
    redrive_jobs,
    retry_jobs,
)
from django_pgbroker.models import AuditEntry, JobPayload
from django_pgbroker.testing import run_jobs
from tests.admin.pages import list_url
from tests.enqueue_options.jobs import arguments_of, move_to

KEYED = [{"unique": True}, {"unique": Unique("{account}", period=600)}, {"debounce": Debounce(5)}]


def renamed(account_id, note=""):
    return account_id


VERSION_2 = {"version": 2, "upcasters": {1: lambda old: {"account_id": old["account"]}}}


def edit(handle, **arguments):
    return edit_job(handle.id, arguments, actor="ada").changed == 1


def test_an_old_version_is_edited_within_its_sequence(deploy):
    handle = deploy("apply", sequence_key="{account}").enqueue(7)
    deploy("apply", renamed, sequence_key="{account_id}", **VERSION_2)

    assert not edit(handle, account_id=8)
    assert edit(handle, account_id=7, note="fixed")
    assert JobPayload.objects.values_list("version", "arguments").get() == (2, {"account_id": 7, "note": "fixed"})


def test_a_failing_upcaster_does_not_prevent_an_edit(deploy):
    handle = deploy("apply", sequence_key="{account}", unique=True).enqueue(7)
    deploy("apply", renamed, sequence_key="{account_id}", unique=True, version=2, upcasters={1: lambda old: 1 / 0})

    assert edit(handle, account_id=7)


def test_older_code_cannot_replace_the_arguments_of_a_newer_version(deploy):
    handle = deploy("apply", version=2).enqueue(7)
    deploy("apply")

    assert not edit(handle, account=8)
    with pytest.raises(ActionRefused):
        clone_job(handle.id, arguments={"account": 8}, actor="ada")


@pytest.mark.parametrize("options", KEYED)
def test_an_edit_exchanges_the_key_unless_another_job_holds_it(deploy, options):
    sync = deploy("sync", **options)
    handle, other = sync.enqueue(1), sync.enqueue(2)

    assert not edit(handle, account=2)
    assert (arguments_of(handle), sync.enqueue(1), sync.enqueue(2)) == ({"account": 1}, handle, other)
    assert edit(handle, account=3)
    assert sync.enqueue(3) == handle
    assert not sync.enqueue(1).is_duplicate


def test_an_edit_frees_the_key_of_an_old_name_and_version(deploy):
    handle = deploy("old", unique=True).enqueue(1)
    new = deploy("new", renamed, aliases=["old"], unique=True, **VERSION_2)

    assert edit(handle, account_id=2)

    assert new.enqueue(2) == handle
    assert not new.enqueue(1).is_duplicate
    assert not deploy("old", unique=True).enqueue(1).is_duplicate


@pytest.mark.parametrize(("name", "aliases"), [("sync", []), ("new", ["sync"])])
def test_an_edit_keeps_the_idempotency_key_of_the_request(deploy, name, aliases):
    handle = deploy("sync", unique=True).using(idempotency_key="request").enqueue(1)

    assert edit(handle, account=2)
    sync = deploy(name, aliases=aliases, unique=True).using(idempotency_key="request")

    assert sync.enqueue(1) == handle
    with pytest.raises(IdempotencyKeyReused):
        sync.enqueue(3)


def test_a_repeat_that_cannot_be_compared_after_an_edit_and_an_upcaster_names_its_job(deploy):
    handle = deploy("sync").using(idempotency_key="request").enqueue(1)
    assert edit(handle, account=2)
    sync = deploy("sync", renamed, **VERSION_2).using(idempotency_key="request")

    with pytest.raises(IdempotencyKeyReused) as raised:
        sync.enqueue(1)

    assert raised.value.job_id == handle.id
    assert sync.using(idempotency_conflict="ignore").enqueue(1) == handle


def test_an_edit_and_an_enqueue_cannot_both_take_a_key(deploy, race):
    sync = deploy("sync", unique=True)
    handle = sync.enqueue(1)

    assert not race(lambda: sync.enqueue(2), lambda: edit(handle, account=2))
    assert race(lambda: edit(handle, account=3), lambda: sync.enqueue(3)) == handle


def test_an_edit_does_not_wait_for_a_producer_that_may_be_waiting_for_the_job(deploy, other_gateway):
    handle = deploy("sync", debounce=Debounce(5)).enqueue(1)

    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job_key for no key update")
        with transaction.atomic():
            assert not edit(handle, account=2)

    assert edit(handle, account=2)


@pytest.mark.parametrize("is_holder_old", [True, False])
@pytest.mark.parametrize("keys", [(None, None), ("{account}", "{account_id}")])
def test_redrive_and_clone_detect_duplicate_from_another_release(deploy, gateway, keys, is_holder_old):
    old = deploy("old", unique=Unique(keys[0]))
    dead = old.enqueue(1)
    move_to(gateway, dead, "dead")
    if is_holder_old:
        old.enqueue(1)
    new = deploy("new", renamed, aliases=["old"], unique=Unique(keys[1]), **VERSION_2)
    if not is_holder_old:
        new.enqueue(1)

    assert redrive_jobs(dead.id, actor="ada").refused == 1
    with pytest.raises(ActionRefused):
        clone_job(dead.id, actor="ada")


def test_old_jobs_with_different_keys_are_all_redriven(deploy, gateway):
    handles = [deploy("sync", unique=Unique("{account}")).enqueue(account) for account in (1, 2)]
    for handle in handles:
        move_to(gateway, handle, "dead")
    new = deploy("sync", renamed, unique=Unique("{account_id}"), **VERSION_2)

    assert redrive_jobs([each.id for each in handles], actor="ada").changed == 2
    assert [new.enqueue(1), new.enqueue(2)] == handles


@pytest.mark.parametrize("max_attempts", [1, 2], ids=["dead", "waiting"])
@pytest.mark.parametrize(("account_id", "expected"), [(1, [1, "saved"]), (2, [2, None])])
def test_steps_are_only_reused_for_the_same_arguments(deploy, max_attempts, account_id, expected):
    def first(ctx, account):
        with ctx.step("look up") as step:
            step.result = account
        ctx.save_cursor("saved")
        raise ValueError

    def second(ctx, account_id, note=""):
        with ctx.step("look up") as step:
            if step.is_new:
                step.result = account_id
        return [step.result, ctx.cursor]

    handle = deploy("sync", first, max_attempts=max_attempts).enqueue(1)
    run_jobs(raise_errors=False)
    deploy("sync", second, **VERSION_2)

    assert edit(handle, account_id=account_id, note="")
    assert AuditEntry.objects.get().after.get("deleted_steps") == (2 if account_id == 2 else None)
    retry_jobs(handle.id, actor="ada")
    run_jobs()

    assert handle.result() == expected


def test_the_admin_warns_before_an_edit_deletes_steps(deploy, admin_client):
    def sync(ctx):
        ctx.save_cursor(1)
        raise ValueError

    url = f"{list_url('job')}{deploy('sync', sync, max_attempts=2).enqueue().id}/edit/"
    assert not list(admin_client.post(url).context["messages"])

    run_jobs(raise_errors=False)

    assert [each.level_tag for each in admin_client.post(url).context["messages"]] == ["warning"]
