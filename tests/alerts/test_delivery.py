"""Sending alerts: outages, races, escaping and links."""

import logging
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import django
import pytest
from django.core import mail
from django.core.management import CommandError

import django_pgbroker as broker
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance import alerts
from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.waiting_jobs import Expirer
from django_pgbroker.operations.alerts import channels, formats
from django_pgbroker.operations.alerts.descriptions import Page, Report, Section
from django_pgbroker.runtime.db.connections import IDLE_SECONDS
from django_pgbroker.runtime.db.notifier import find_idle_seconds
from django_pgbroker.store.maintenance import try_task_lock
from django_pgbroker.testing.database import is_test_database
from tests.alerts.project import FAULT, Backend
from tests.maintenance.test_error_groups import aggregate
from tests.maintenance.waiting import wait_until
from tests.messages import mentions

pytestmark = pytest.mark.oldest


def refuse(_backend):
    raise ConnectionRefusedError("the mail server is down")


def finish(task, gateway):
    has_more = True
    while has_more:
        result = task.tick(gateway, 100)
        has_more = result.has_more
        for report in result.reports:
            report()


def test_an_alert_survives_a_mail_outage_and_logs_no_error(site, gateway, caplog):
    site.fail()
    aggregate(gateway)
    attempts = []
    Backend.before_send = lambda backend: attempts.append(backend.timeout) or refuse(backend)
    for _ in range(2):
        finish(Alerter(), gateway)
    assert attempts == [channels.SOCKET_TIMEOUT_SECONDS]
    assert [(each.event, each.levelno) for each in caplog.records] == [("alert.failed", logging.WARNING)]

    Backend.before_send = None
    site.advance(days=2)
    [email] = site.check()
    assert "Traceback 1" in email.body


def test_an_error_that_is_muted_during_an_outage_is_not_sent(site):
    site.fail()
    Backend.before_send = refuse
    with pytest.raises(CommandError, match="ConnectionRefusedError"):
        site.check()
    broker.mute_error(FAULT, actor="ann")
    Backend.before_send = None
    site.advance(minutes=5)
    assert site.check() == []


@pytest.mark.parametrize(
    ("status", "header", "minutes"), [(429, "600", 10), (503, "600", 10), (429, "9999999", 24 * 60), (429, "soon", 1)]
)
def test_a_webhook_is_retried_after_the_time_that_it_asks_for(site, webhook, status, header, minutes):
    site.configure(webhooks=[webhook.url], recipients=[])
    site.fail()
    webhook.status, webhook.retry_after = status, header
    with pytest.raises(CommandError):
        site.check()
    webhook.status = 200
    site.advance(minutes=minutes - 1)
    site.check()
    assert len(webhook.received) == 1
    site.advance(minutes=2)
    site.check()
    assert len(webhook.received) == 2


@pytest.mark.parametrize("status", [302, 500])
def test_a_failing_webhook_is_retried_without_repeating_the_email(site, webhook, status):
    site.configure(webhooks=[webhook.url])
    site.fail()
    webhook.status = status
    with pytest.raises(CommandError, match=str(status)) as raised:
        site.check()
    stored = site.rows.one(
        "select (select json_agg(alert) from pgbroker.alert)::text || array_agg(name)::text from pgbroker.alert_channel"
    )
    assert "s3cret" not in f"{raised.value} {stored}"

    webhook.status = 200
    for _ in range(2):
        site.advance(minutes=5)
        site.check()
    assert (len(site.sent), len(webhook.received)) == (1, 2)
    assert mentions(webhook.received[-1]["text"], "shop.Refused", "https://shop.example/")


def test_a_hung_mail_server_holds_up_no_other_task_or_channel(site, gate, webhook, monkeypatch):
    rows, gateway = site.rows, site.gateway
    site.configure(webhooks=[webhook.url])
    site.fail()
    aggregate(gateway)
    Backend.before_send = lambda _: gate.wait()
    for task in (Alerter, Expirer):
        monkeypatch.setattr(task, "interval_seconds", 0.05)
    monkeypatch.setattr(Expirer, "max_skip_seconds", 0)
    stopping = threading.Event()
    runner = MaintenanceRunner("default", [Alerter, Expirer], stopping)
    runner.start()
    try:
        gate.wait_until_arrived()
        job_id = rows.job(rows.queue(), expires_in=-1)
        wait_until(lambda: rows.state_of(job_id) is JobState.EXPIRED and webhook.received, "the other work")
        assert rows.one("select count(*) from pg_stat_activity where application_name like 'pgbroker maint%%'") == 1
        gate.open()
        wait_until(lambda: rows.one("select unsent = '[]' from pgbroker.alert"), "the email")
    finally:
        stopping.set()
        runner.join()


def test_a_delivery_that_never_returns_times_out(site, gate, monkeypatch):
    monkeypatch.setattr(channels, "DELIVERY_TIMEOUT_SECONDS", 0.05)
    Backend.before_send = lambda backend: gate.wait() or refuse(backend)
    site.fail()
    with pytest.raises(CommandError, match="email"):
        site.check()
    assert site.rows.one("select unsent from pgbroker.alert") == ["email"]


def test_two_processes_send_one_email(site, gateway, other_gateway, gate, monkeypatch):
    site.fail()
    aggregate(gateway)
    pause_channel, sending = alerts.pause_channel, threading.Event()
    monkeypatch.setattr(alerts, "pause_channel", lambda *arguments: gate.wait() or pause_channel(*arguments))
    may_send = threading.Event()
    Backend.before_send = lambda _: sending.set() or may_send.wait(60)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(finish, Alerter(), gateway)
        gate.wait_until_arrived()
        assert not Alerter().tick(other_gateway, 100).has_more  # Before the first has committed.
        gate.open()
        assert sending.wait(60)
        assert not Alerter().tick(other_gateway, 100).has_more  # While the first is sending.
        may_send.set()
        first.result()
    site.advance(minutes=5)
    site.check()
    assert len(site.sent) == 1


def test_a_delivery_is_recorded_after_another_process_has_finished_its_check(site, gateway, other_gateway):
    site.fail()
    aggregate(gateway)
    task = Alerter()
    task.tick(gateway, 100)
    assert all(delivery.wait() for delivery in task._deliveries)
    with other_gateway.transaction():
        assert try_task_lock(other_gateway, Alerter.name)
        assert task.tick(gateway, 100).has_more
    finish(task, gateway)
    site.advance(minutes=5)
    assert site.check() == []


def test_a_crash_before_the_delivery_is_recorded_repeats_the_email_once(site, gateway):
    site.fail()
    aggregate(gateway)
    Alerter().tick(gateway, 100)
    wait_until(lambda: site.sent, "the email")
    for _ in range(2):
        site.advance(minutes=5)
        site.check()
    assert len(site.sent) == 2


def test_an_email_job_that_waits_or_fails_raises_no_alert(site, declare, run_until_empty, caplog):
    @declare(max_attempts=1)
    def send_email():
        raise ConnectionRefusedError

    Backend.before_send = lambda _: send_email.enqueue()
    site.fail()
    assert mentions(site.command("pgbroker_alerts", "check"), "tests.send_email", "mailer")
    site.advance(hours=2)
    assert site.check() == []
    run_until_empty()
    assert site.rows.one("select count(*) from pgbroker.archived_job_dead") == 2
    assert site.check() == []
    assert not [each for each in caplog.records if each.levelno >= logging.ERROR]


def test_mailer_bypasses_the_default_backend(site, settings):
    Backend.before_send = refuse
    direct = "django.core.mail.backends.locmem.EmailBackend"
    if django.VERSION >= (6, 1):
        settings.MAILERS, direct = {**settings.MAILERS, "direct": {"BACKEND": direct}}, "direct"
    site.configure(mailer=direct, recipients=["oncall@example.com"])
    site.command("pgbroker_alerts", "test")
    assert [each.to for each in site.sent] == [["oncall@example.com"]]


def test_text_from_users_stays_text(site, webhook):
    site.configure(webhooks=[webhook.url])
    text = "x\r\nBcc: eve@example.com\x1b[2J <!channel> @everyone ``` [a](http://b) &amp;"
    site.fail(error_class=text, message=text, traceback=text)
    [email] = site.check()
    assert email.message()["Bcc"] is None
    assert email.subject.isprintable()
    assert not re.search(r"^Bcc|[\x1b\r]", email.body, re.MULTILINE)

    [received] = webhook.received
    before, block, after = received.pop("text").split("```")
    assert (received, before) == ({}, "")
    assert mentions(block, "&lt;!channel&gt;", "&amp;amp;")
    assert not re.search("<|@everyone", block + after)


def test_a_chat_message_fits_the_smallest_limit():
    section = Section("t" * 300, ["&" * 3_000], Page("queue", 1), [])
    assert len(formats.format_chat(Report("default", [section] * 35, 1_000))) < 2_000


@pytest.mark.parametrize(
    ("changes", "link"),
    [
        (
            {"ALLOWED_HOSTS": ["localhost", ".shop.example"]},
            "https://shop.example/admin/django_pgbroker/queue/7/change/",
        ),
        ({"ALLOWED_HOSTS": ["*"], "FORCE_SCRIPT_NAME": "/shop"}, "/shop/admin/django_pgbroker/queue/7/change/"),
        ({"ROOT_URLCONF": "django_pgbroker.urls"}, None),
        ({"ROOT_URLCONF": "broken.by.a.deploy"}, None),
    ],
)
def test_the_link_without_site_url(settings, changes, link):
    for name, value in changes.items():
        setattr(settings, name, value)
    body = formats.format_email(Report("default", [Section("Title", [], Page("queue", 7), [])]))
    assert re.findall(r"Admin: (.*)", body) == ([link] if link else [])


def test_with_several_databases_the_link_and_the_commands_name_the_database(monkeypatch):
    settings = read_settings({"QUEUE_DATABASES": {"exports": "jobs"}}, ["default", "jobs"])
    monkeypatch.setattr(formats, "get_settings", lambda: settings)
    body = formats.format_email(Report("jobs", [Section("Title", [], Page("queue", 7), [("Run", "pgbroker_status")])]))
    assert mentions(body, "/queue/@jobs/7/change/", "pgbroker_status --database jobs")


@pytest.mark.parametrize(
    ("is_test", "debug", "enabled", "expected"),
    [
        (False, False, None, True),
        (False, True, None, False),
        (True, False, None, False),
        (True, True, True, True),
        (False, False, False, False),
    ],
)
def test_alerts_are_on_in_production_only(settings, monkeypatch, *, is_test, debug, enabled, expected):
    settings.DEBUG, settings.PGBROKER = debug, {"ALERTS": {"enabled": enabled}}
    if not is_test:
        monkeypatch.delattr("django.test.utils._TestState.saved_data")
    assert channels.are_alerts_enabled() is expected


def test_alerts_continue_after_a_staging_site_has_used_the_locmem_backend(site, monkeypatch):
    site.configure(enabled=None)
    monkeypatch.delattr("django.test.utils._TestState.saved_data")
    monkeypatch.delattr(mail, "outbox")
    mail.send_mail("Receipt", "Thank you", "shop@example.com", ["ann@example.com"])
    site.fail()
    assert len(site.check()) == 1
    assert find_idle_seconds() == IDLE_SECONDS
    assert not is_test_database("default", "test_shop")


@pytest.mark.parametrize("options", [{"enabled": False}, {"recipients": []}])
def test_with_alerts_off_the_task_runs_no_statement_and_the_check_fails(site, options):
    site.configure(**options)
    assert Alerter().tick(SimpleNamespace(), 100).moved == 0
    with pytest.raises(CommandError, match="ALERTS"):
        site.check()


def test_an_idle_check_writes_nothing(site, gateway):
    site.configure(exclude=[])
    site.add_worker()
    with gateway.transaction():
        finish(Alerter(), gateway)
        assert gateway.connection.execute("select pg_current_xact_id_if_assigned()").fetchone() == (None,)


def test_the_test_alert_is_sent_even_if_alerts_are_off(site, webhook):
    site.configure(enabled=False, webhooks=[webhook.url])
    assert mentions(site.command("pgbroker_alerts", "test"), "email", "webhook 1", "enabled")
    assert (len(site.sent), len(webhook.received)) == (1, 1)


@pytest.mark.parametrize(
    ("given", "parts"),
    [
        (False, ["enabled"]),
        ({"webhook": []}, ["webhooks"]),
        ({"enabled": "yes"}, ["enabled"]),
        ({"recipients": "ops@example.com"}, ["recipients"]),
        ({"recipients": ["ops@example.com\nBcc: eve@example.com"]}, ["recipients"]),
        ({"webhooks": "https://chat.example/s3cret"}, ["webhooks"]),
        ({"webhooks": ["https://chat.example/a", "file:///s3cret"]}, ["webhooks", "2"]),
        ({"webhooks": ["https://chat.example:s3cret/"]}, ["webhooks"]),
        ({"exclude": ["no_worker"]}, ["no_workers"]),
        ({"site_url": "shop.example"}, ["site_url"]),
    ],
)
def test_invalid_settings_are_refused_without_quoting_a_webhook(given, parts):
    with pytest.raises(ConfigurationError) as raised:
        read_settings({"ALERTS": given}, ["default"])
    assert mentions(str(raised.value), *parts)
    assert "s3cret" not in str(raised.value)
