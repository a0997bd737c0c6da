"""pgbroker_export writes everything about the selection and nothing about anyone else."""

import pytest

import django_pgbroker as broker
from django_pgbroker.models import AuditEntry
from django_pgbroker.store.personal_data import rows
from django_pgbroker.testing import run_jobs
from tests.management.commands import run
from tests.personal_data.sample_data import ADA, BOB, BY_MATCH, BY_TENANT, LARGE
from tests.personal_data.test_erasure_races import elsewhere

pytestmark = [pytest.mark.oldest, pytest.mark.slow]


def rows_of(lines, table):
    return [line["row"] for line in lines if line.get("table") == table]


@pytest.mark.parametrize(("selector", "other"), [(BY_TENANT, "globex"), (BY_MATCH, "acme")])
def test_every_table_with_the_marker_is_exported(shop, selector, other):
    shop.plant("acme", ADA)
    shop.plant(other, BOB)
    both = [shop.echo.using(tenant="acme").enqueue(ADA).id, shop.echo.using(tenant=other).enqueue(BOB).id]
    broker.cancel_jobs(both, actor="ops", reason=BOB)

    ran, lines = shop.export(*selector)

    assert ran.status == 0
    assert lines[-1] == {"summary": {"is_complete": True, "rows": ran.json["rows"]}}
    assert sum(ran.json["rows"].values()) == len(lines) - 1
    stored = {table for table, _ in shop.find(ADA)} - {"error_group"}
    assert {line["table"] for line in lines if ADA in str(line)} == stored
    assert [line["row"]["id"] for line in lines if BOB in str(line) or "globex" in str(line)] == both[:1]
    assert rows_of(lines, "audit_entry")[-1]["target"] == {"jobs": both[:1]}
    [large] = (row for row in rows_of(lines, "archived_job") if row["arguments"].get("email") == [LARGE, ADA])
    assert (large["tenant"], large["job_type"], large["state"]) == ("acme", "people.echo", "completed")


@pytest.mark.parametrize("reveal", [False, True])
def test_sensitive_arguments_are_revealed_only_on_request(shop, reveal):
    shop.secret.enqueue(ADA)
    shop.secret.enqueue(ADA, LARGE)
    jobs = {
        "a": {"job": "people.secret", "arguments": {"email": ADA}},
        "b": {"job": "people.echo", "arguments": {"email": BOB}},
    }
    broker.create_schedule("daily", {"cron": "0 7 * * *", "run_group": {"jobs": jobs}}, actor="ops")

    text = str(shop.export(*BY_MATCH, *["--reveal"] * reveal)[1])

    assert (text.count(ADA), text.count(BOB), text.count("gAAAA")) == (3 * reveal, 0, 0)
    entry = AuditEntry.objects.get(action="data.export")
    assert (entry.target, entry.after) == ({"argument": "email"}, {"revealed": reveal})


def test_an_export_with_unreadable_arguments_is_incomplete(shop, settings):
    shop.secret.enqueue(ADA)
    settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": []}
    assert shop.export("--tenant", "default")[0].status == 0
    for arguments in (BY_MATCH, ("--tenant", "default", "--reveal")):
        ran, lines = shop.export(*arguments)
        assert (ran.status, ran.json["problem_count"], lines[-1]["summary"]["is_complete"]) == (3, 1, False)


def test_a_job_that_finishes_during_the_export_appears_once(shop, monkeypatch):
    shop.echo.using(tenant="acme").enqueue(ADA)
    read = rows.read
    monkeypatch.setattr(rows, "read", lambda *given: (read(*given), elsewhere(run_jobs))[0])
    assert shop.export(*BY_TENANT)[0].json["rows"] == {"job": 1, "job_payload": 1}


def test_the_file_is_private_and_never_overwritten_or_left_unfinished(shop, tmp_path, monkeypatch):
    path = tmp_path / "out.jsonl"
    command = ("pgbroker_export", *BY_MATCH, "--output", str(path))
    assert run(*command).status == 5
    assert path.stat().st_mode & 0o777 == 0o600
    path.write_text("mine")
    assert (run(*command).status, path.read_text()) == (1, "mine")

    path.unlink()
    monkeypatch.setattr(rows, "scan", lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        run(*command)
    assert not path.exists()
