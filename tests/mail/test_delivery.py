"""Which messages become jobs, and what happens when the database or the mail server fails."""

import asyncio
import logging
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from unittest import mock

import django
import pytest
from django.core import mail
from django.core.mail.backends.base import BaseEmailBackend
from django.core.management import call_command
from django.db import DatabaseError, connection, transaction
from django.http import HttpResponseNotFound
from django.middleware.common import BrokenLinkEmailsMiddleware
from django.utils.log import AdminEmailHandler

from django_pgbroker import ConfigurationError, JobContext, PayloadTooLarge, redrive_jobs, tenant
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.names import MAIL_BACKEND
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.mail import EmailBackend, delivery
from django_pgbroker.models import ArchivedJob, Execution, Job, JobStep
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.mail.conftest import SMTP

pytestmark = pytest.mark.filterwarnings("ignore::PendingDeprecationWarning", "ignore::DeprecationWarning")

both_styles = pytest.mark.parametrize(
    "use_backend", ["EMAIL_BACKEND", *(["MAILERS"] if django.VERSION >= (6, 1) else [])], indirect=True
)
needs_mailers = pytest.mark.skipif(django.VERSION < (6, 1), reason="MAILERS needs Django 6.1.")


def send(*recipients, **options):
    return mail.send_mail("Hello", "Text", None, list(recipients or ["ada@example.com"]), **options)


@pytest.fixture
def clock():
    with freeze_clock() as frozen:
        yield frozen


def attempt():
    return [run.state.label for run in run_jobs(raise_errors=False)]


@both_styles
def test_a_worker_sends_only_the_mail_of_committed_transactions(server, run_until_empty):
    with suppress(ZeroDivisionError), transaction.atomic():
        send("rolled-back@example.com")
        raise ZeroDivisionError
    with transaction.atomic():
        assert send() == 1
    assert server.received == []

    run_until_empty()

    assert server.recipients == [["ada@example.com"]]
    assert not ArchivedJob.objects.exists()
    assert not JobStep.objects.exists()


def test_a_retry_sends_only_the_failed_message(server, clock):
    server.refused = {"b@example.com": "450 Greylisted"}
    assert mail.send_mass_mail([("Hi", "Text", None, to) for to in (["a@example.com"], [], ["b@example.com"])]) == 2
    assert attempt() == ["completed", "scheduled"]

    server.refused = {}
    clock.advance(5)

    assert attempt() == ["completed"]
    assert server.recipients == [["a@example.com"], ["b@example.com"]]


@pytest.mark.parametrize(
    ("reply", "state"), [("451 Later", "scheduled"), ("530 Log in", "scheduled"), ("554 Spam", "dead")]
)
@pytest.mark.parametrize("is_about_recipient", [False, True])
def test_only_a_permanent_rejection_is_a_dead_letter(server, reply, state, is_about_recipient):
    server.replies, server.refused = ([], {"ada@example.com": reply}) if is_about_recipient else ([reply], {})
    send(fail_silently=True)

    assert attempt() == [state]


def test_552_is_temporary_only_as_the_reply_to_a_recipient(server, clock):
    server.refused = {"ada@example.com": "552 Too many recipients"}
    send()
    assert attempt() == ["scheduled"]

    server.refused, server.replies = {}, ["552 Too large"]
    clock.advance(5)

    assert attempt() == ["dead"]


@pytest.mark.parametrize("use_backend", ["EMAIL_BACKEND"], indirect=True)
@pytest.mark.parametrize("code", ["535", "530"])
def test_each_attempt_without_a_valid_login_is_logged(settings, server, clock, caplog, code):
    settings.EMAIL_HOST_USER, settings.EMAIL_HOST_PASSWORD = "shop", "s3cret"
    server.accepts_login, server.refused = code == "530", {"ada@example.com": "530 Use TLS"}
    send()
    for _ in range(2):
        assert attempt() == ["scheduled"]
        clock.advance(60)

    failures = [each for each in caplog.records if getattr(each, "event", None) == "job.failed"]
    assert [(each.levelno, code in each.getMessage()) for each in failures] == [(logging.WARNING, True)] * 2
    assert "s3cret" not in caplog.text


@pytest.mark.parametrize("use_backend", ["EMAIL_BACKEND"], indirect=True)
def test_a_refused_login_is_retried(settings, server, clock):
    settings.EMAIL_HOST_USER, settings.EMAIL_HOST_PASSWORD = "shop", "s3cret"
    server.accepts_login = False
    send()
    assert attempt() == ["scheduled"]
    assert Execution.objects.get().error_class == "smtplib.SMTPAuthenticationError"

    server.accepts_login = True
    clock.advance(5)

    assert (attempt(), len(server.received)) == (["completed"], 1)


def test_recipients_that_were_refused_get_the_message_later_and_the_others_once(server, clock):
    server.refused = {"b@example.com": "450 Greylisted", "c@example.com": "550 No such user"}
    send("a@example.com", "B <b@example.com>", "c@example.com")
    job_id = Job.objects.get().pk
    assert attempt() == ["scheduled"]

    del server.refused["b@example.com"]
    clock.advance(5)
    assert attempt() == ["dead"]

    server.refused = {}
    redrive_jobs([job_id], actor="ops")
    assert attempt() == ["completed"]
    assert server.recipients == [["a@example.com"], ["b@example.com"], ["c@example.com"]]
    assert len({each.content for each in server.received}) == 1


def test_a_server_that_hangs_causes_a_retry(server, monkeypatch):
    monkeypatch.setattr(delivery, "SOCKET_TIMEOUT_SECONDS", 0.2)
    server.is_responding.clear()
    send()

    assert attempt() == ["scheduled"]


@pytest.mark.parametrize("refused", [{}, {"b@example.com": "450 Greylisted"}])
def test_a_worker_that_stops_while_quit_hangs_repeats_no_message(settings, server, start, refused):
    settings.PGBROKER = {"DRAIN_SECONDS": 0}
    server.refused = refused
    server.may_quit.clear()
    send("a@example.com", "b@example.com")
    worker = start()
    assert server.is_quitting.wait(60)
    worker.drain()

    server.refused = {}
    server.may_quit.set()

    assert attempt() == ["completed"]
    assert [address for each in server.recipients for address in each] == ["a@example.com", "b@example.com"]


@pytest.mark.parametrize("error", [DatabaseError(), JobStopped(Stop(StopKind.DRAINING, "deploy"))])
def test_an_accepted_message_completes_although_saving_the_cursor_raises(server, error):
    send()
    with mock.patch.object(JobContext, "save_cursor", side_effect=error):
        assert (attempt(), len(server.received)) == (["completed"], 1)


class FailsToClose(BaseEmailBackend):
    count = 1

    def send_messages(self, email_messages):
        return self.count

    def close(self):
        raise OSError


class SendsNothing(FailsToClose):
    count = 0


class Wrapper(BaseEmailBackend):
    def send_messages(self, email_messages):
        return mail.get_connection().send_messages(email_messages)


class Subclass(EmailBackend):
    pass


@pytest.mark.parametrize("use_backend", ["EMAIL_BACKEND"], indirect=True)
class TestOtherBackends:
    @pytest.mark.parametrize(
        ("name", "state"), [("FailsToClose", "completed"), ("SendsNothing", "dead"), ("Wrapper", "scheduled")]
    )
    def test_outcome(self, settings, name, state):
        settings.PGBROKER = {"EMAIL_BACKEND": f"{__name__}.{name}"}
        send()

        assert attempt() == [state]

    @pytest.mark.parametrize("name", ["Subclass", "Missing"])
    def test_a_real_backend_that_cannot_deliver_is_refused(self, settings, name):
        settings.PGBROKER = {"EMAIL_BACKEND": f"{__name__}.{name}"}

        with pytest.raises(ConfigurationError, match=name):
            send(fail_silently=True)

    def test_the_setting_cannot_name_the_backend_itself(self):
        with pytest.raises(ConfigurationError, match="EMAIL_BACKEND"):
            read_settings({"EMAIL_BACKEND": MAIL_BACKEND}, ["default"])

    def test_a_subclass_needs_the_setting_so_that_workers_know_the_job_type(self, settings, use_backend, server):
        use_backend(f"{__name__}.Subclass")
        with pytest.raises(ConfigurationError, match="EMAIL_BACKEND"):
            send()

        settings.PGBROKER = {"EMAIL_BACKEND": SMTP}
        send()
        assert (attempt(), len(server.received)) == (["completed"], 1)


@both_styles
def test_waiting_mail_is_sent_after_a_project_switches_back(settings, use_backend, server):
    send()
    use_backend(SMTP)
    settings.PGBROKER = {"EMAIL_BACKEND": SMTP}

    assert (attempt(), len(server.received)) == (["completed"], 1)


@needs_mailers
def test_each_mailer_has_its_own_backend_and_stores_no_options(settings, server):
    login = {"host": "127.0.0.1", "port": server.port, "username": "shop", "password": "s3cret"}
    locmem = {"backend": "django.core.mail.backends.locmem.EmailBackend"}
    settings.MAILERS = {
        "default": {"BACKEND": MAIL_BACKEND, "OPTIONS": locmem},
        "news": {"BACKEND": MAIL_BACKEND, "OPTIONS": login},
    }
    send("a@example.com")
    send("b@example.com", using="news")
    assert "s3cret" not in str(list(Job.objects.values("payload__arguments")))

    assert attempt() == ["completed", "completed"]
    assert [each.to for each in mail.outbox] == [["a@example.com"]]
    assert (server.recipients, server.logins) == ([["b@example.com"]], [("shop", "s3cret")])


@both_styles
def test_a_connection_with_its_own_login_sends_directly(server):
    assert send(auth_user="ada", auth_password="s3cret") == 1
    with mail.get_connection(username="bob", password="other") as shared:
        send(connection=shared)
        send(connection=shared)

    assert (len(server.received), server.logins) == (3, [("ada", "s3cret"), ("bob", "other")])
    assert not Job.objects.exists()


@both_styles
def test_a_connection_with_changed_attributes_sends_directly(server):
    shared = mail.get_connection()
    shared.username, shared.password = "ada", "s3cret"

    assert send(connection=shared) == 1
    assert (len(server.received), server.logins) == (1, [("ada", "s3cret")])
    assert not Job.objects.exists()


@both_styles
def test_a_connection_without_arguments_enqueues(server):
    with mail.get_connection() as shared:
        shared.fail_silently, shared.unknown_to_smtp = True, 1
        send(connection=shared)
    send(fail_silently=True)

    assert (Job.objects.count(), server.received) == (2, [])


def break_transaction():
    with suppress(DatabaseError), connection.cursor() as cursor:
        cursor.execute("select 1 / 0")


def test_fail_silently_covers_the_enqueue(caplog):
    with transaction.atomic():
        break_transaction()
        assert send(fail_silently=True) == 0
        with pytest.raises(DatabaseError):
            send()
        transaction.set_rollback(True)

    assert [each.event for each in caplog.records if hasattr(each, "event")] == ["mail.not_enqueued"]


def test_a_silent_failure_leaves_a_long_transaction_usable():
    with transaction.atomic(), connection.cursor() as cursor:
        for _ in range(20):
            send()
        cursor.execute("set local transaction_read_only = on")

        assert send(fail_silently=True) == 0
        assert Job.objects.count() == 20


def test_an_oversized_message_is_refused_in_the_caller():
    message = mail.EmailMessage(to=["ada@example.com"], attachments=[("a.bin", bytes(13_000_000))])

    with pytest.raises(PayloadTooLarge, match="PAYLOAD_STORAGE"):
        message.send()


@both_styles
def test_error_mail_and_alerts_need_no_worker_and_no_commit(settings, server, rf):
    def people(address):
        return [("Ops", address)] if django.VERSION < (6,) else [address]

    settings.ADMINS, settings.MANAGERS = people("admin@example.com"), people("manager@example.com")
    settings.SERVER_EMAIL = settings.DEFAULT_FROM_EMAIL
    settings.PGBROKER = {"ALERTS": {"recipients": ["oncall@example.com"]}}
    with transaction.atomic():
        break_transaction()
        AdminEmailHandler().emit(logging.makeLogRecord({"msg": "Failed", "levelname": "ERROR"}))
        BrokenLinkEmailsMiddleware(lambda _: HttpResponseNotFound())(rf.get("/a", headers={"referer": "/b"}))
        transaction.set_rollback(True)
    call_command("pgbroker_alerts", "test")
    send("admin@example.com")

    assert server.recipients == [["admin@example.com"], ["manager@example.com"], ["oncall@example.com"]]
    assert Job.objects.count() == 1


def test_mail_that_only_looks_like_that_of_mail_admins_is_enqueued(settings, server):
    settings.ADMINS = [("Ops", "ops@example.com")] if django.VERSION < (6,) else ["ops@example.com"]

    mail.send_mail("[Django] Paid", "Text", settings.SERVER_EMAIL, ["ops@example.com"])

    assert (len(server.received), Job.objects.count()) == (0, 1)


def test_a_log_handler_that_builds_its_own_message_sends_it_directly(server):
    class Handler(AdminEmailHandler):
        def send_mail(self, *args, **kwargs):
            send("oncall@example.com")

    Handler().handle(logging.makeLogRecord({"msg": "Failed", "levelname": "ERROR"}))

    assert (len(server.received), Job.objects.count()) == (1, 0)


def test_async_code_that_may_use_the_database_sends_in_its_transaction(monkeypatch):
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")

    async def cell():
        for is_rolled_back in (True, False):
            with transaction.atomic():
                send()
                transaction.set_rollback(is_rolled_back)
        connection.close()

    asyncio.run(cell())

    assert Job.objects.count() == 1


def test_async_code_can_send_mail_for_its_tenant(settings, server):
    settings.PGBROKER = {"TENANCY": True}

    async def view():
        return send()

    with tenant("acme"):
        assert asyncio.run(view()) == 1
        assert Job.objects.get().tenant.name == "acme"
    assert (attempt(), len(server.received)) == (["completed"], 1)


def test_inline_mode_sends_at_the_commit(settings, server):
    settings.PGBROKER = {"INLINE": True}
    with transaction.atomic():
        send()
        assert server.received == []

    assert len(server.received) == 1


@pytest.mark.records_messages
def test_a_project_that_tests_with_this_backend_reaches_no_server(server):
    send()
    assert mail.outbox == []
    run_jobs()

    assert ([each.subject for each in mail.outbox], server.received) == (["Hello"], [])


STARTUP = """
import sys, django
from django.conf import settings
from django.core import checks, mail
from django.test.utils import setup_test_environment

path = sys.argv[1]
email = {"MAILERS": {"default": {"BACKEND": path}}} if django.VERSION >= (6, 1) else {"EMAIL_BACKEND": path}
databases = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}}
settings.configure(INSTALLED_APPS=["django_pgbroker"], DATABASES=databases, **email)
django.setup()
from django_pgbroker.registry import registry

problems = [each.id for each in checks.run_checks(include_deployment_checks=True) if "pgbroker" in each.id]
setup_test_environment()
mail.send_mail("Hello", "Text", None, ["ada@example.com"])
print("django_pgbroker.mail" in sys.modules, registry.knows("pgbroker.send_mail"), problems, len(mail.outbox))
"""


@pytest.mark.parametrize(("path", "expected"), [(MAIL_BACKEND, "True True [] 1"), (SMTP, "False False [] 1")])
def test_only_a_project_with_the_backend_loads_it_and_its_tests_keep_the_outbox(path, expected):
    output = subprocess.check_output([sys.executable, "-c", STARTUP, path], cwd=Path(__file__).parents[2], timeout=120)

    assert output.decode().strip() == expected
