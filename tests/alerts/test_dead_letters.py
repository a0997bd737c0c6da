"""Alerts about dead letters, and what ``pgbroker_status`` and the doctor show about them."""

import json
import re

import pytest
from cryptography.fernet import Fernet

import django_pgbroker as broker
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.doctor import runner, stuck_jobs
from tests.alerts.project import FAULT
from tests.maintenance.test_error_groups import aggregate, discard, redrive
from tests.messages import mentions

pytestmark = pytest.mark.oldest

FINGERPRINT = f"{FAULT:016x}"


def test_a_bad_deploy_can_be_solved_from_the_email(site, declare, run_until_empty, admin_client):
    site.configure({"ENCRYPTION_KEYS": [Fernet.generate_key().decode()]})
    is_fixed = False

    @declare(max_attempts=2, sensitive=["card"])
    def charge(card: str, note: str):
        if not is_fixed:
            raise ValueError(f"refused {card}")

    for _ in range(3):
        charge.enqueue(card="4242-" + "4242-4242", note="private-" + "note")
    run_until_empty()

    [email] = site.check()
    assert email.to == ["ops@example.com"]
    assert mentions(email.subject, "3", "ValueError", "tests.charge")
    assert mentions(email.body, "Traceback (most recent call last)", "raise ValueError")
    assert "4242-4242" not in email.body
    assert "private-note" not in email.body
    [path] = re.findall(r"https://shop\.example(/\S+)", email.body)
    assert "tests.charge" in admin_client.get(path).content.decode()

    is_fixed = True
    [command] = re.findall(r"manage\.py (pgbroker_errors redrive .*)", email.body)
    site.command(*command.split(), "--yes")
    run_until_empty()
    site.advance(hours=2)
    assert site.check() == []
    assert site.rows.one("select count(*) from pgbroker.archived_job_dead") == 0


def test_more_dead_letters_wait_for_an_hourly_digest(site):
    site.fail(2)
    assert len(site.check()) == 1
    site.fail(3, traceback="Traceback 2")
    site.fail(4, traceback="Traceback 3")
    site.advance(minutes=59)
    assert site.check() == []

    site.advance(minutes=2)
    [digest] = site.check()
    assert mentions(digest.subject, "7")
    assert mentions(digest.body, "9", "Traceback 2")
    site.advance(hours=2)
    assert site.check() == []


def test_failures_that_are_retried_are_not_reported_as_dead_letters(site):
    site.fail(next_state=JobState.SCHEDULED)
    assert site.check() == []
    site.fail()
    assert len(site.check()) == 1
    site.advance(hours=2)
    site.fail(next_state=JobState.SCHEDULED)
    assert site.check() == []


@pytest.mark.parametrize("is_checked_between", [False, True])
def test_a_resolved_error_that_returns_does_not_wait_for_the_digest(site, gateway, is_checked_between):
    ids = site.fail(2)
    site.check()
    discard(gateway, ids)
    site.advance(minutes=5)
    if is_checked_between:
        assert site.check() == []
    site.fail(2, traceback="Traceback 2")
    [email] = site.check()
    assert "Traceback 2" in email.body


def test_a_redrive_that_keeps_failing_alerts_at_once_and_then_hourly(site, gateway):
    ids = site.fail()
    site.check()
    sent = []
    for _ in range(3):
        site.advance(minutes=5)
        redrive(gateway, ids)
        site.fail_pending(1, [FAULT])
        sent.append(len(site.check()))
    site.advance(hours=1)
    assert [*sent, len(site.check())] == [1, 0, 0, 1]


def test_a_muted_error_is_silent(site, gateway):
    site.fail()
    aggregate(gateway)
    broker.mute_error(FAULT, actor="ann")
    site.fail()
    assert site.check() == []
    assert json.loads(site.command("pgbroker_status", "--json"))["new_dead_letters"] == []


def test_old_dead_letters_are_ignored_until_the_error_makes_a_new_one(site):
    site.fail(2)
    site.advance(days=2)
    site.fail(next_state=JobState.SCHEDULED)
    assert site.check() == []
    site.fail(traceback="Traceback 2")
    [email] = site.check()
    assert "Traceback 2" in email.body


def test_many_errors_share_one_email(site, monkeypatch):
    monkeypatch.setattr("django_pgbroker.maintenance.alerts.Alerter.batch_size", 7)
    for _ in range(30):
        site.rows.job(site.rows.queue())
    site.fail_pending(30, range(1, 31))
    [email] = site.check()
    assert mentions(email.subject, "29")
    assert email.body.count("Traceback 1") == 5
    site.advance(hours=2)
    assert site.check() == []


def test_a_stream_of_different_errors_slows_down_the_emails(site):
    minutes = []
    for minute in range(16):
        site.fail(fingerprint=minute + 1)
        minutes += [minute] * len(site.check())
        site.advance(minutes=1)
    assert minutes == [0, 1, 3, 7, 15]


def test_dead_letters_without_a_traceback_or_an_error(site):
    site.fail(error_class="WorkerLost", traceback=None)
    [job_id] = site.fail(fingerprint=None)
    [email] = site.check()
    assert mentions(email.body, "WorkerLost", f"Job {job_id}", "pgbroker_redrive")
    site.advance(hours=2)
    assert site.check() == []


def test_the_alert_table_has_no_error_text_and_is_pruned_with_the_group(site):
    site.fail()
    site.check()
    assert not re.search("refused|Traceback", site.rows.one("select alert::text from pgbroker.alert"))
    site.advance(days=8)
    site.check()
    assert site.rows.one("select count(*) from pgbroker.alert") == 1
    site.rows.run("delete from pgbroker.error_group")
    site.check()
    assert site.rows.one("select count(*) from pgbroker.alert") == 0
    assert site.rows.one("select count(*) from pgbroker.alert_channel") == 0


def test_status_and_doctor_show_new_dead_letters_and_still_succeed(site, monkeypatch):
    monkeypatch.setattr(runner, "CHECKS", {"dead_letters": stuck_jobs.check_dead_letters})
    site.fail(3)
    assert json.loads(site.command("pgbroker_status", "--json"))["new_dead_letters"] == [
        {"fingerprint": FINGERPRINT, "error_class": "shop.Refused", "job_type": "shop.send_receipt", "count": 3}
    ]
    assert FINGERPRINT in site.command("pgbroker_status")
    assert FINGERPRINT in site.command("pgbroker_doctor")
    report = json.loads(site.command("pgbroker_doctor", "--json"))
    assert (report["level"], report["findings"][0]["level"]) == ("ok", "notice")

    site.advance(hours=25)
    assert FINGERPRINT not in site.command("pgbroker_status") + site.command("pgbroker_doctor")
