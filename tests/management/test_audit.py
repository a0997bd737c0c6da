"""``pgbroker_audit``: ordering, paging, and filters by actor, action, time and target."""

from datetime import timedelta

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker.management.output.audit import AUDIT_COLUMNS
from django_pgbroker.operations import pages
from django_pgbroker.operations.queries.audit_log import AuditQuery, read_audit
from tests.management.commands import MALICIOUS_TEXTS, audit, has_control_characters, run
from tests.messages import mentions

pytestmark = pytest.mark.django_db


def ids(*arguments: str) -> list[int]:
    return [entry["id"] for entry in run("pgbroker_audit", *arguments, "--json").json["entries"]]


def test_entries_are_listed_newest_first_with_all_fields():
    first = audit(reason="why", before={"state": 0}, after={"state": 11}, count=3)
    second = audit(actor="grace")

    newest, older = run("pgbroker_audit", "--json").json["entries"]

    assert (newest["id"], newest["actor"]) == (second.pk, "grace")
    assert older == {
        "id": first.pk,
        "occurred_at": older["occurred_at"],
        "actor": "ada",
        "source": "code",
        "action": "job.cancel",
        "target": {"jobs": [7]},
        "reason": "why",
        "before": {"state": 0},
        "after": {"state": 11},
        "count": 3,
        "tenant": None,
    }


def test_filters_by_actor_action_and_source():
    mine, other, paused = audit(), audit(actor="grace", source="ui"), audit(action="queue.pause", source="duty")

    assert ids("--actor", "ada") == [paused.pk, mine.pk]
    assert ids("--action", "job.cancel") == [other.pk, mine.pk]
    assert ids("--source", "ui") == [other.pk]
    assert ids("--source", "maintenance") == ids("--source", "duty") == [paused.pk]
    assert ids("--actor", "ada", "--action", "queue.pause") == [paused.pk]
    assert ids("--actor", "nobody") == []


def test_filters_by_target():
    one, many = audit(), audit(target={"jobs": [5, 7, 9], "filter": {"queue": "mail"}})
    queue, worker = audit(target={"queue": "mail"}), audit(target={"worker": 3, "name": "host:1"})

    assert ids("--job", "7") == [many.pk, one.pk]
    assert ids("--job", "9") == [many.pk]
    assert ids("--job", "70") == []
    assert ids("--queue", "mail") == [queue.pk]
    assert ids("--worker", "3") == [worker.pk]
    error = audit(target={"error": f"{42:016x}"})
    redriven = audit(target={"jobs": [3], "filter": {"fingerprint": f"{42:016x}"}})
    assert ids("--error", f"{42:016x}") == [redriven.pk, error.pk]


def test_time_filters_accept_a_duration_or_an_aware_datetime():
    now = timezone.now()
    old, new = audit(occurred_at=now - timedelta(hours=3)), audit(occurred_at=now - timedelta(minutes=5))

    assert ids("--since", "2h") == [new.pk]
    assert ids("--until", "2h") == [old.pk]
    assert ids("--since", (now - timedelta(hours=4)).isoformat(), "--until", "1min") == [new.pk, old.pk]


@pytest.mark.parametrize("when", ["2 fortnights", "2026-11-30T08:00", "yesterday", "99999999999d", "999999999w"])
def test_invalid_time_is_rejected(when):
    ran = run("pgbroker_audit", "--since", when)

    assert ran.status == 1
    assert mentions(ran.error, "--since", when)


def test_paging_lists_every_entry_once():
    every = [audit().pk for _ in range(5)]

    first = run("pgbroker_audit", "--limit", "2")
    assert [int(row[0]) for row in first.rows] == every[:2:-1]
    assert f"--after {every[3]}" in first.error
    second = run("pgbroker_audit", "--limit", "2", "--after", str(every[3]), "--json").json
    assert [entry["id"] for entry in second["entries"]] == [every[2], every[1]]
    last = run("pgbroker_audit", "--limit", "2", "--after", str(second["next_after"]))
    assert [int(row[0]) for row in last.rows] == [every[0]]
    assert last.error == ""


def test_paging_works_with_the_job_filter():
    every = [audit().pk for _ in range(3)]

    first = run("pgbroker_audit", "--job", "7", "--limit", "2", "--json").json
    assert [entry["id"] for entry in first["entries"]] == [every[2], every[1]]
    rest = run("pgbroker_audit", "--job", "7", "--after", str(first["next_after"]), "--json").json
    assert ([entry["id"] for entry in rest["entries"]], rest["next_after"]) == ([every[0]], None)


def test_unindexed_filter_scans_a_bounded_number_of_rows(monkeypatch):
    rare = audit(actor="rare")
    for _ in range(6):
        audit()
    monkeypatch.setitem(pages.read_page.__kwdefaults__, "window_rows", 4)

    page = read_audit(AuditQuery(actor="rare"))
    assert page.rows == ()
    assert page.next_before is not None
    rest = read_audit(AuditQuery(actor="rare"), before=page.next_before)
    assert [entry.pk for entry in rest.rows] == [rare.pk]
    assert rest.next_before is None


@pytest.mark.drill
def test_job_filter_uses_the_target_index():
    with connection.cursor() as cursor:
        cursor.execute(
            "insert into pgbroker.audit_entry (actor, source, action, target)"
            " select 'ada', 'code', 'job.cancel', jsonb_build_object('jobs', array[n]) from generate_series(1, 40000) n"
        )
        cursor.execute("select gin_clean_pending_list('pgbroker.audit_entry_target')")
        cursor.execute("analyze pgbroker.audit_entry")
    with CaptureQueriesContext(connection) as seen:
        assert len(read_audit(AuditQuery(job_id=17), limit=1).rows) == 1
    with connection.cursor() as cursor:
        cursor.execute("explain " + seen.captured_queries[-1]["sql"])
        plan = "\n".join(line for (line,) in cursor.fetchall())
    assert "audit_entry_target" in plan, plan


def test_piped_output_is_tab_separated_and_escaped():
    for text in MALICIOUS_TEXTS:
        audit(actor=text, reason=text, target={"queue": text})

    ran = run("pgbroker_audit")

    assert ran.out.splitlines()[0].split("\t") == [*AUDIT_COLUMNS]
    assert {len(row) for row in ran.rows} == {len(AUDIT_COLUMNS)}
    assert len(ran.rows) == len(MALICIOUS_TEXTS)
    assert not has_control_characters(ran.out)
    assert [entry["actor"] for entry in run("pgbroker_audit", "--json").json["entries"]] == MALICIOUS_TEXTS[::-1]


def test_terminal_output_is_aligned_and_escaped():
    for text in MALICIOUS_TEXTS:
        audit(actor=text)

    ran = run("pgbroker_audit", terminal=True)

    assert "\t" not in ran.out
    assert not has_control_characters(ran.out)
    assert len(ran.out.splitlines()) == len(MALICIOUS_TEXTS) + 1
    assert run("pgbroker_audit", "--actor", "none", terminal=True).is_empty_notice


def test_unknown_database_alias_is_an_error():
    assert run("pgbroker_audit", "--database", "nowhere").status == 1
