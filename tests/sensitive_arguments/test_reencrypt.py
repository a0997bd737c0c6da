"""Key rotation, under the real database roles."""

import json
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from django.core.management import CommandError
from django.db import connection, transaction

from django_pgbroker import JobNotFound, create_schedule, edit_job, tenant
from django_pgbroker.models import AuditEntry
from django_pgbroker.operations.actions import reencrypt
from django_pgbroker.operations.actions.reveal import reveal_job
from tests.maintenance.waiting import wait_until
from tests.row_level_security.roles import applied_roles, roles, run_sql
from tests.sensitive_arguments.keys import CARD, MARKER, NEW, OLD
from tests.sensitive_arguments.leaks import command, find_leaks

__all__ = ["applied_roles", "roles"]

pytestmark = pytest.mark.usefixtures("no_leaks")


def rotate(*args):
    return json.loads(command("reencrypt", "--json", *args))


def revealed(handle):
    return json.loads(command("jobs", "reveal", handle.id))["card"]


def test_rotation(roles, declare, configure, *, run_until_empty, seen, tmp_path):
    def enqueue_each_kind(name):
        with roles.login("producer"), tenant(name):
            return [
                declare(sensitive=names).enqueue(1, CARD, note) for names in ([], ["card"]) for note in ("", "x" * 2000)
            ]

    handles = enqueue_each_kind("acme")
    run_until_empty()
    handles += enqueue_each_kind("bolt")
    assert find_leaks(tmp_path)
    with roles.login("operator"), tenant("acme"):
        create_schedule(
            "daily", {"job": "shop.charge", "arguments": {"order": 1, "card": CARD}, "every": 86400}, actor="ops"
        )
    with roles.login("operator"):
        configure(ENCRYPTION_KEYS=[NEW, OLD])
        assert rotate() == {"jobs": 8, "schedules": 1, "skipped": []}
        assert rotate() == {"jobs": 0, "schedules": 0, "skipped": []}
        configure(ENCRYPTION_KEYS=[NEW])
        assert list(map(revealed, handles)) == [CARD] * 8
        command("schedules", "run-now", "daily")
    with roles.login("worker"):
        run_until_empty()
    assert seen == [CARD] * 9
    assert len(list(tmp_path.rglob("*.json"))) == 4
    assert not AuditEntry.objects.filter(tenant=None).exists()


def test_reveal_needs_the_tenant_and_a_role_that_can_audit(roles, declare):
    handle = declare().using(tenant="acme").enqueue(1, CARD)
    with roles.login("operator"):
        with tenant("acme"):
            assert reveal_job(handle.id, actor="ops") == {"card": CARD}
        with tenant("bolt"), pytest.raises(JobNotFound):
            reveal_job(handle.id, actor="ops")
    with roles.login("reader"), pytest.raises(CommandError):
        revealed(handle)


def test_resume(declare, configure, monkeypatch):
    handles = declare().enqueue_many([{"order": 1, "card": CARD, "note": "x" * 2000}] * 5)
    configure(ENCRYPTION_KEYS=[NEW, OLD])
    monkeypatch.setattr(reencrypt, "_SCANNED", 2)
    rewrite = reencrypt.rewrite_arguments

    def interrupt(gateway, job, *args):
        if job.id == handles[3].id:
            raise KeyboardInterrupt
        rewrite(gateway, job, *args)

    with monkeypatch.context() as patch:
        patch.setattr(reencrypt, "rewrite_arguments", interrupt)
        with pytest.raises(KeyboardInterrupt):
            rotate()
    assert (rotate("--after", handles[3].id)["jobs"], rotate()["jobs"]) == (1, 2)
    configure(ENCRYPTION_KEYS=[NEW])
    assert list(map(revealed, handles)) == [CARD] * 5


def test_running_and_unreadable_jobs_are_reported(roles, declare, configure, start):
    started, finish = Event(), Event()
    declare(lambda card: started.set() or finish.wait(60)).enqueue(CARD)
    worker = start()
    assert started.wait(60)
    for keys in ([NEW], [NEW, OLD]):
        configure(ENCRYPTION_KEYS=keys)
        with pytest.raises(CommandError) as caught:
            rotate()
        assert caught.value.returncode == 3
    finish.set()
    worker.drain()
    assert rotate()["jobs"] == 1


@pytest.mark.parametrize("finishes", [False, True])
def test_concurrent_edit_is_not_lost(declare, configure, finishes):
    def rotate_in_thread():
        try:
            return rotate()
        finally:
            connection.close()

    handle = declare().enqueue(1, CARD)
    with ThreadPoolExecutor() as pool, transaction.atomic():
        edit_job(handle.id, {"order": 1, "card": MARKER}, actor="ops")
        if finishes:
            handle.cancel()
        configure(ENCRYPTION_KEYS=[NEW, OLD])
        rotations = [pool.submit(rotate_in_thread) for _ in range(2)]
        wait_until(lambda: len(run_sql("select 1 from pg_locks where not granted")) == 2, "both wait")
    assert sorted(each.result()["jobs"] for each in rotations) == [0, 1]
    configure(ENCRYPTION_KEYS=[NEW])
    assert revealed(handle) == MARKER
