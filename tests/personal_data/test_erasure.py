"""pgbroker_erase removes every copy of the selected data, and nothing else."""

import sys
from contextlib import suppress

import pytest
from django.core.files.storage import FileSystemStorage
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import models
from django_pgbroker.domain.personal_data.tables import KEPT_TABLES, TABLES
from django_pgbroker.operations.personal_data import selection
from django_pgbroker.operations.personal_data.erase import Erasure
from django_pgbroker.store.personal_data import rows as stored
from django_pgbroker.testing import run_jobs
from tests.admin.pages import list_url
from tests.management.commands import FakeStdin, run
from tests.personal_data.sample_data import ADA, BOB, BY_MATCH, BY_TENANT, EVE, LARGE, erase

pytestmark = [pytest.mark.oldest, pytest.mark.slow]
either_selector = pytest.mark.parametrize("selector", [BY_TENANT, BY_MATCH], ids=["tenant", "match"])

COLUMNS = """
select relname, attname, atttypid::regtype::text from pg_class join pg_attribute on attrelid = pg_class.oid
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition and attnum > 0
"""


def query(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params)
        return cursor.fetchall()


def test_every_table_and_retained_text_column_is_declared(db):
    columns = query(COLUMNS)
    assert sorted({table for table, _, _ in columns}) == sorted([*TABLES, *KEPT_TABLES])
    staying = {
        f"{table}.{column}"
        for table, column, kind in columns
        if kind in {"text", "jsonb"} and table in TABLES and TABLES[table].scrubbed
        if column not in TABLES[table].scrubbed
    }
    operators = {f"error_group.{each}_by" for each in ("muted", "noted", "quarantined")}
    staying.remove("limit_key.turns")  # It has only numbers.
    assert staying == {"audit_entry.source", "audit_entry.action", "error_group.error_class", *operators}


@either_selector
def test_no_marker_is_left_in_a_dump_or_a_file(shop, selector, monkeypatch):
    monkeypatch.setattr(stored, "WINDOW", 7)
    monkeypatch.setattr(selection, "BATCH", 5)
    shop.plant("acme", ADA)
    with_text = {table for table, _, kind in query(COLUMNS) if kind in {"text", "jsonb"}} - set(KEPT_TABLES)
    # Only a running job has text in its own row, and the details of a schedule run are times and counts.
    assert {table for table, _ in shop.find(ADA)} == with_text - {"job", "schedule_run"} | {"payload_file"}
    shop.plant("globex" if selector == BY_TENANT else "acme", BOB)

    def find_others():
        return [each for each in shop.find(BOB) if each[0] != "error_group" and "\terror." not in each[1]]

    others, entries = find_others(), set(models.AuditEntry.objects.values_list("id", "action", "occurred_at"))

    ran = erase(*selector, "--reason", f"request from {ADA.upper()}" if selector == BY_MATCH else "closed")

    assert (ran.status, ran.json["is_complete"]) == (0, True), ran
    assert shop.find(ADA) == shop.find(ADA.upper()) == []
    assert find_others() == others
    assert entries < set(models.AuditEntry.objects.values_list("id", "action", "occurred_at"))
    assert models.AuditEntry.objects.latest("id").after == {"status": "complete", "rows": ran.json["rows"]}
    assert models.ErrorGroup.objects.get(dead_count__gt=0).dead_count == models.DeadLetter.objects.count() == 1
    assert erase(*selector).status == 5
    run_jobs()
    assert shop.find(ADA) == []


def test_erasing_the_only_tenant_empties_the_tables(shop, settings, admin_client):
    settings.PGBROKER = {**settings.PGBROKER, "TENANTS": {"acme": {"enqueue_rate": broker.RateLimit(999, per=60)}}}
    shop.plant("acme", ADA)
    # As retention leaves them: the jobs are gone, but their other rows are not.
    query("delete from pgbroker.archived_job where correlation_id = %s returning 1", ADA)

    assert erase(*BY_TENANT).status == 0

    assert {table for table, _ in shop.dump()} & set(TABLES) == {"audit_entry", "error_group", "limit_key"}
    assert shop.files() == shop.find(ADA) == []
    assert not models.LimitKey.objects.exclude(tenant=None)
    group = models.ErrorGroup.objects.first()
    assert (group.seen_count, group.dead_count) == (0, 0)
    assert run("pgbroker_audit").status == run("pgbroker_errors", "show", f"{group.pk:016x}").status == 0
    entries = {entry.action: f"auditentry/{entry.pk}/change/" for entry in models.AuditEntry.objects.all()}.values()
    for page in ("auditentry/", "errorgroup/", *entries, f"errorgroup/{group.pk}/change/"):
        assert admin_client.get(f"/admin/django_pgbroker/{page}", follow=True).status_code == 200


@either_selector
def test_a_dry_run_counts_the_same_rows_and_changes_nothing(shop, selector):
    shop.plant("acme", ADA)
    before = shop.dump()
    planned = erase(*selector, "--dry-run")
    assert shop.dump() == before
    assert planned.json == erase(*selector).json | {"is_dry_run": True}


@either_selector
def test_erase_completes_when_rerun_after_each_interruption(shop, selector, monkeypatch):
    commit = Erasure._commit

    def commit_and_die(erasure, *arguments):
        commit(erasure, *arguments)
        if erasure._report.rows.total():
            raise KeyboardInterrupt

    shop.plant("acme", ADA)
    monkeypatch.setattr(Erasure, "_commit", commit_and_die)
    monkeypatch.setattr(selection, "BATCH", 8)
    for _ in range(100):
        with suppress(KeyboardInterrupt):
            assert erase(*selector).json["is_complete"]
            break

    assert 10 < models.AuditEntry.objects.filter(action="data.erase").count() < 100
    assert shop.find(ADA) == []
    assert not models.JobKey.objects.exists()


def test_a_tenant_narrows_a_match(shop):
    shop.plant("acme", ADA)
    shop.plant("globex", ADA)
    _, before = shop.export("--tenant", "globex")
    assert erase(*BY_TENANT, *BY_MATCH).status == 0
    assert ADA not in str(shop.export(*BY_TENANT, "--reveal")[1])
    _, after = shop.export("--tenant", "globex")
    assert {line["table"] for line in before if line not in after} <= {"limit_key"}


def test_dependents_and_run_groups_of_erased_job_continue(shop):
    with broker.run_group("nightly 7") as group:
        erased = shop.echo.using(group=group).enqueue(42)
        shop.echo.using(group=group).enqueue(420)
    with broker.run_group("welcome Ada") as own:
        shop.echo.using(group=own).enqueue("42")
    with broker.run_group("order 42") as unrelated:
        shop.echo.using(group=unrelated).enqueue(1)
    cancelled = shop.echo.using(depends_on=[erased]).enqueue()
    released = shop.echo.using(depends_on=[broker.Dependency(erased, on_failure="release")]).enqueue()

    assert erase("--match", "email=42").json["rows"]["job"] == 2
    run_jobs()

    assert (cancelled.status(), released.status()) == (broker.JobState.CANCELLED, broker.JobState.COMPLETED)
    assert group.progress()[:4] == (2, 1, 0, 1)
    names = set(models.RunGroup.objects.values_list("name", flat=True))
    assert names == {"nightly 7", f"[erased] {own.id}", "order 42"}


def test_a_shared_limit_still_applies_and_a_sequence_moves_on(shop, declare):
    rated = declare("people.rated", rate_limit=broker.RateLimit(1, per=3600, key="{text}"))(lambda email, text: None)
    ordered = declare("people.ordered", sequence_key="{text}")(lambda email, text: None)
    rated.enqueue(ADA, "eu")
    ordered.using(delay=3600).enqueue(ADA, "eu")
    limited, behind = rated.enqueue(BOB, "eu"), ordered.enqueue(BOB, "eu")
    run_jobs()
    assert erase(*BY_MATCH).status == 0
    run_jobs()
    assert (limited.status(), behind.status()) == (broker.JobState.PARKED, broker.JobState.COMPLETED)


def test_erased_job_cannot_be_redriven_or_cloned(shop):
    parent, dead = shop.die.enqueue(email=BOB), shop.die.enqueue(email=ADA)
    shop.echo.using(depends_on=[parent]).enqueue(ADA)
    run_jobs(raise_errors=False)
    erase(*BY_MATCH)
    assert broker.redrive_jobs([parent.id, dead.id], actor="ops").ids == (parent.id,)
    with pytest.raises(broker.JobNotFound):
        broker.clone_job(dead.id, actor="ops")
    assert models.Job.objects.get().pk == parent.id


def test_unreadable_arguments_are_reported_and_kept(shop, settings):
    unreadable = [shop.secret.enqueue(ADA, "a"), shop.echo.enqueue([LARGE, ADA], "b")]
    shop.echo.enqueue(ADA)
    shop.files()[0].unlink()
    settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": []}

    ran = erase(*BY_MATCH)

    assert (ran.status, ran.json["is_complete"], ran.json["rows"]["job"]) == (3, False, 1)
    assert [each["object"] for each in ran.json["problems"]] == [f"job {each.id}" for each in unreadable]
    assert erase("--match", "text=c").status == 5, "another argument needs neither the key nor the file"
    assert erase("--tenant", "default").status == 0


def test_a_file_that_cannot_be_deleted_is_reported_and_deleted_next_time(shop, monkeypatch):
    shop.echo.enqueue([LARGE, ADA])
    with monkeypatch.context() as patch:
        patch.setattr(FileSystemStorage, "delete", lambda *_: 1 / 0)
        assert erase(*BY_MATCH).json["problem_count"] == 1
    assert erase(*BY_MATCH).json["rows"] == {"payload_file": 1}


def test_files_are_erased_if_storage_lists_full_paths(shop, monkeypatch):
    """AzureStorage from django-storages lists files this way."""
    shop.echo.enqueue([LARGE, ADA])
    monkeypatch.setattr(FileSystemStorage, "listdir", lambda *_: ([], list(map(str, shop.files()))))
    assert (erase(*BY_MATCH).status, shop.files()) == (0, [])


@pytest.mark.parametrize("method", ["listdir", "delete"])
def test_a_storage_that_fails_silently_is_reported(shop, monkeypatch, method):
    shop.echo.enqueue([LARGE, ADA])
    with monkeypatch.context() as patch:
        patch.setattr(FileSystemStorage, method, lambda *_: ([], []))
        assert erase(*BY_MATCH).json["is_complete"] is False
    assert (erase(*BY_MATCH).status, shop.files()) == (0, [])


def test_unreachable_files_are_reported(shop, settings):
    shop.echo.enqueue(ADA, LARGE)
    configured = settings.PGBROKER
    settings.PGBROKER = {**configured, "PAYLOAD_STORAGE": None}
    assert (erase(*BY_MATCH).status, models.Job.objects.count()) == (3, 1)

    settings.PGBROKER = configured
    # A copy of the database has another folder.
    query("delete from pgbroker.installation returning 1")
    query("insert into pgbroker.installation (plain_keys_until) values (now()) returning 1")
    [problem] = erase(*BY_MATCH).json["problems"]
    assert str(shop.files()[0]).endswith(problem["object"])


def test_the_value_is_never_sent_to_the_database(shop):
    shop.secret.enqueue(EVE)
    sent = []
    with connection.execute_wrapper(lambda execute, *given: sent.append(given[:2]) or execute(*given)):
        assert erase("--match", f"email={EVE}", "--reason", EVE).status == 0
    assert EVE not in str(sent)


@pytest.mark.parametrize(
    "arguments",
    [
        (),
        ("--tenant", ""),
        ("--tenant", "acne"),
        ("--tenant", "", *BY_MATCH),
        (*BY_TENANT, "--tenant", "default"),
        (*BY_MATCH, "--match", "text=a"),
        *((*BY_TENANT, "--match", each) for each in ("", "email", "email=", "=1", "email==1", "a\0=1")),
    ],
)
def test_an_invalid_selector_erases_nothing(shop, arguments):
    shop.echo.using(tenant="acme").enqueue(ADA)
    assert (erase(*arguments).status, models.Job.objects.count()) == (1, 1)


def test_erasure_needs_confirmation_and_its_own_transactions(shop, monkeypatch):
    shop.echo.enqueue(ADA)
    with transaction.atomic():
        assert erase(*BY_MATCH).status == 1
    assert run("pgbroker_erase", *BY_MATCH).status == 4
    monkeypatch.setattr(sys, "stdin", FakeStdin("n"))
    assert run("pgbroker_erase", *BY_MATCH).status == 4
    monkeypatch.setattr(sys, "stdin", FakeStdin("y"))
    assert run("pgbroker_erase", *BY_MATCH).rows == [["job", "1"], ["job_payload", "1"]]


def test_tenant_audit_entries_are_scrubbed_after_jobs_were_deleted(shop):
    for name, email in (("acme", ADA), ("globex", BOB)):
        handle = shop.echo.using(tenant=name).enqueue(email)
        broker.edit_job(handle.id, {"email": email, "text": "again"}, actor="ops", reason=email)
    run_jobs()
    for table in ("archived_job", "execution"):
        query(f"delete from pgbroker.{table} returning 1")

    assert erase(*BY_TENANT).status == 0
    assert shop.find(ADA) == []
    assert [table for table, _ in shop.find(BOB)] == ["audit_entry"]


def test_an_audit_entry_about_several_tenants_belongs_to_none(shop):
    broker.cancel_jobs([shop.echo.using(tenant=name).enqueue().id for name in ("acme", "globex")], actor="ops")

    assert models.AuditEntry.objects.get(action="job.cancel").tenant is None


def test_the_admin_finds_an_erasure_and_names_its_target(shop, admin_client):
    shop.echo.using(tenant="acme").enqueue(ADA)
    erase(*BY_TENANT, *BY_MATCH)
    url = list_url("auditentry")

    assert "action=data.erase" in admin_client.get(url).text
    page = admin_client.get(url, {"action": "data.erase"})
    assert len(page.context["cl"].result_list) == 2
    assert "tenant acme, argument email" in page.text
