"""The content of a message is hidden, and its recipients can be searched and erased."""

import json
import logging
from base64 import b64encode

import pytest
from cryptography.fernet import Fernet
from django.core import mail
from django.core.mail.backends.base import BaseEmailBackend
from django.core.management import call_command
from django.urls import reverse

from django_pgbroker import InvalidArguments, clone_job, edit_job
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.operations.actions.reveal import reveal_job
from django_pgbroker.testing import run_jobs

pytestmark = pytest.mark.filterwarnings("ignore::PendingDeprecationWarning", "ignore::DeprecationWarning")

MARKER = "zq9reset"
FILE = f"file {MARKER}".encode()


@pytest.fixture(params=["plain", "encrypted", "in a file"])
def job_id(request, settings, tmp_path):
    files = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": files}
    settings.PGBROKER = {
        "plain": {},
        "encrypted": {"ENCRYPTION_KEYS": [Fernet.generate_key()]},
        "in a file": {"PAYLOAD_STORAGE": "payloads", "PAYLOAD_LIMIT_BYTES": 300},
    }[request.param]
    message = mail.EmailMultiAlternatives(
        f"Code {MARKER}", f"Open\nhttps://example.com/{MARKER}/\n", to=["Ada <ada@example.com>"],
        headers={"List-Unsubscribe": f"<https://example.com/u/{MARKER}>"}, attachments=[("a.bin", FILE)],
    )  # fmt: skip
    message.attach_alternative(f"<a>{MARKER}</a>", "text/html")
    message.send()
    stored = str(Job.objects.values("payload__arguments").get())
    assert (MARKER in stored) == (request.param == "plain")
    return Job.objects.get().pk


class Quoting(BaseEmailBackend):
    def __init__(self, **options):
        super().__init__()

    def send_messages(self, email_messages):
        [message] = email_messages
        logging.getLogger("provider").warning("Sending %r", message.body)
        raise ValueError(f"Rejected {message.subject}: {message.body.splitlines()[1]}")


def test_only_revealing_shows_the_content(job_id, settings, admin_client, run_until_empty, *, caplog, capsys, tmp_path):
    settings.PGBROKER = {
        **settings.PGBROKER, "EMAIL_BACKEND": f"{__name__}.Quoting", "NO_RETRY_ON": [ValueError], "JOB_LOGS": "all",
    }  # fmt: skip
    caplog.set_level(logging.DEBUG)
    shown = admin_client.get(reverse("admin:django_pgbroker_job_change", args=[job_id]), follow=True).text
    run_until_empty()
    shown += admin_client.get(reverse("admin:django_pgbroker_archivedjob_change", args=[job_id]), follow=True).text
    call_command("pgbroker_jobs", "show", str(job_id), "--json")
    call_command("pgbroker_export", "--match", "recipients=ada@example.com", "--output", str(tmp_path / "export"))
    shown += capsys.readouterr().out + caplog.text + (tmp_path / "export").read_text()

    assert "ada@example.com" in shown
    assert "Rejected [redacted]" in shown
    assert MARKER not in shown
    assert b64encode(FILE).decode() not in shown
    assert MARKER in str(reveal_job(job_id, actor="ops"))


def read_history():
    return str(list(Execution.objects.values()))


@pytest.mark.parametrize("codes", ["554", "554 5.7.1", "451 4.7.1"])
def test_only_the_codes_of_a_reply_to_the_content_are_kept(server, caplog, codes):
    server.replies = [f"{codes} blocked URL https://example.com/reset/MQ/onlyletters/"]
    mail.send_mail("Hello", "Open https://example.com/reset/MQ/onlyletters/ today.", None, ["ada@example.com"])
    caplog.set_level(logging.INFO, "django_pgbroker")
    run_jobs(raise_errors=False)

    assert "onlyletters" not in caplog.text + read_history()
    assert all(code in caplog.text for code in codes.split())


class QuotingLink(Quoting):
    def send_messages(self, email_messages):
        raise ValueError(f"The domain of https://example.com/{MARKER}/ is blocked.")


@pytest.mark.parametrize("place", ["subject", "message", "html_message"])
def test_another_backend_cannot_quote_a_token_from_the_middle_of_a_line(settings, caplog, place):
    settings.PGBROKER = {"EMAIL_BACKEND": f"{__name__}.QuotingLink"}
    texts = {"subject": "Hello", "message": "Text", place: f"Open https://example.com/{MARKER}/ for your domain."}
    mail.send_mail(**texts, from_email=None, recipient_list=["ada@example.com"])
    run_jobs(raise_errors=False)

    assert MARKER not in caplog.text + read_history()
    assert "The domain of" in caplog.text


@pytest.mark.parametrize("keys", [[], [Fernet.generate_key()]], ids=["plain", "encrypted"])
@pytest.mark.parametrize("body", ["Text", "example"])
def test_an_operator_sees_who_was_refused(settings, server, capsys, keys, body):
    settings.PGBROKER = {"ENCRYPTION_KEYS": keys}
    server.refused = {"bob@example.com": "550 No such user"}
    mail.send_mail("Hello", body, None, ["ada@example.com", "bob@example.com"])
    job_id = Job.objects.get().pk
    run_jobs(raise_errors=False)
    call_command("pgbroker_jobs", "show", str(job_id))

    assert json.dumps({"bob@example.com": 550}) in capsys.readouterr().out
    assert ("bob@example.com" if body == "Text" else "bob@[redacted].com") in read_history()


def test_a_message_can_be_sent_again_but_not_to_somebody_else(job_id, server):
    kept = {"recipients": ["ada@example.com"], "email_content": "[redacted]", "unstored_attributes": []}
    kept["mailer"] = getattr(mail.get_connection(), "alias", None)
    with pytest.raises(InvalidArguments, match="recipients"):
        edit_job(job_id, {**kept, "recipients": ["eve@example.com"]}, actor="ops")
    clone_job(job_id, arguments=kept, actor="ops")
    run_jobs()

    assert server.recipients == [["ada@example.com"]] * 2


def test_the_search_finds_a_recipient_but_confirms_no_guess(job_id, admin_client, settings):
    def finds(text):
        page = admin_client.get(reverse("admin:django_pgbroker_job_changelist"), {"q": text}, follow=True).text
        return reverse("admin:django_pgbroker_job_change", args=[job_id]) in page

    assert finds("recipients=ada@example.com") or "PAYLOAD_STORAGE" in settings.PGBROKER
    assert not any(map(finds, [MARKER, f'email_content.secret.subject="Code {MARKER}"']))


def test_erasure_finds_a_message_by_its_address(job_id):
    mail.send_mail("Hello", "Text", None, ["bob@example.com"])

    call_command("pgbroker_erase", "--match", "recipients=ada@example.com", "--yes")

    assert (Job.objects.exclude(pk=job_id).count(), Job.objects.count(), ArchivedJob.objects.count()) == (1, 1, 0)


@pytest.mark.parametrize("spelling", ["Ada@Example.com", "ada@example.com"])
def test_erasure_finds_an_address_as_it_was_written_and_in_lowercase(spelling):
    mail.send_mail("Hello", "Text", None, ["Ada@Example.com"])

    call_command("pgbroker_erase", "--match", f"recipients={spelling}", "--yes")

    assert not Job.objects.exists()
