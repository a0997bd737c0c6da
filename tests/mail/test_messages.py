"""A message arrives as it does without the queue."""

import email.policy
import hashlib
import random
import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from email import message_from_bytes
from email.message import MIMEPart
from email.mime.image import MIMEImage
from email.mime.multipart import MIMEMultipart
from email.mime.text import MIMEText
from enum import Enum

import django
import pytest
from anymail.message import AnymailMessage
from django.core import mail
from django.core.mail import EmailMessage, EmailMultiAlternatives
from django.utils import translation
from django.utils.safestring import mark_safe
from django.utils.translation import gettext_lazy

from django_pgbroker import Discard
from django_pgbroker.models import Job
from django_pgbroker.testing import run_jobs
from tests.mail.conftest import SMTP

pytestmark = pytest.mark.filterwarnings("ignore::PendingDeprecationWarning", "ignore::DeprecationWarning")

PNG = b"\x89PNG\r\n\x1a\n" + bytes(range(256))
FORWARDED = "Subject: Earlier\nFrom: x@example.com\nContent-Type: text/plain; charset=utf-8\n\nFrom here on\n"


def build(kind=EmailMultiAlternatives, *, attach=(), attributes=None, **fields):
    message = kind(**{"subject": "Hello", "body": "Text", "to": ["ada@example.com"], **fields})
    for attachment in attach:
        message.attach(*attachment)
    vars(message).update(attributes or {})
    return message


def legacy_image():
    image = MIMEImage(PNG, "png")
    image["Content-ID"] = "<logo@example.com>"
    image.add_header("Content-Disposition", "inline", filename="lögo with a rather long name, " * 4 + ".png")
    return image


def related_part():
    part = MIMEMultipart("related")
    part.attach(MIMEText('<img src="cid:logo@example.com"> Grüße', "html", "utf-8"))
    part.attach(legacy_image())
    return part


def modern_part():
    if django.VERSION < (6,):
        pytest.skip("MIMEPart needs Django 6.0.")
    part = MIMEPart()
    part.set_content("<p>Grüße</p>\nFrom here", subtype="html")
    part.add_related(PNG, "image", "png", cid="<logo@example.com>", disposition="inline", filename="lögo.png")
    return part


@dataclass
class Line:
    amount: int


class Level(Enum):
    LOW = 1


class Html(EmailMessage):
    content_subtype = "html"

    def recipients(self):
        return [*super().recipients(), "archive@example.com"]


class Signed(EmailMultiAlternatives):
    def message(self, **options):
        mime = super().message(**options)
        mime["X-Signature"] = hashlib.sha256(self.body.encode()).hexdigest()
        return mime


MESSAGES = {
    "addresses": lambda: build(
        from_email="Zoë Müller <zoe@example.com>",
        to=['"Lovelace, Ada" <ada@example.com>', "李 <li@bücher.example>"],
        cc=["cc@example.com"],
        bcc=["Hidden <bcc@example.com>"],
        reply_to=["Süpport <help@example.com>"],
    ),
    "only bcc": lambda: build(to=[], bcc=["bcc@example.com"]),
    "headers": lambda: build(
        headers={"X-Z": "ü", "List-Unsubscribe": "<https://example.com/u>", "From": "a@example.com", "To": "b@c.de"}
    ),
    "own ID and date": lambda: build(
        headers={"message-id": "<1@example.com>", "Date": "Fri, 09 Nov 2001 01:08:47 -0000"}
    ),
    "date object": lambda: build(headers={"Date": datetime(2001, 11, 9, tzinfo=UTC)}),
    "lazy and safe": lambda: build(
        subject=gettext_lazy("Password reset"),
        body=mark_safe("<b>Safe</b>"),
        headers={"X-Topic": gettext_lazy("Password reset")},
        alternatives=[(mark_safe("<p>Grüße</p>"), "text/html")],
    ),
    "odd text": lambda: build(subject="Grüße " * 30, body=".\r\n..\nFrom me\0\n" + "ü" * 2000),
    "alternatives": lambda: build(body="", alternatives=[("<p>Hi</p>", "text/html"), ("BEGIN\r\n", "text/calendar")]),
    "attachments": lambda: build(
        attach=[("ü.csv", "a,ü\r\n1,2\r\n"), ("a.png", PNG), ("latin.txt", b"\xfc"), (None, b"", "application/pdf")]
    ),
    "large attachment": lambda: build(attach=[("a.bin", random.Random(1).randbytes(5_000_000))]),
    "inline image": lambda: build(attach=[(legacy_image(),)]),
    "related part": lambda: build(attach=[(related_part(),)]),
    "modern part": lambda: build(attach=[(modern_part(),)]),
    "forwarded": lambda: build(
        attach=[
            ("1.eml", FORWARDED, "message/rfc822"),
            ("2.eml", message_from_bytes(FORWARDED.encode()), "message/rfc822"),
            ("3.eml", build(body="Grüße", attach=[("a.png", PNG)]), "message/rfc822"),
        ]
    ),
    "subtype and encoding": lambda: build(body="ü", attributes={"content_subtype": "html", "encoding": "iso-8859-1"}),
    "subclass": lambda: build(Html),
    "own rendering": lambda: build(Signed, body="Grüße\n.\n", attach=[("a.png", PNG)]),
    "template context": lambda: build(
        attributes={"request": object(), "context": {"user": object()}, "line": Line(1), "level": Level.LOW}
    ),
}


def summarize(envelope):
    """Return the envelope and the exact bytes, apart from those that differ between any two renderings."""
    text = re.sub(rb"={15}\d+==", b"boundary", envelope.content)
    text = re.sub(rb"(?m)^(Date: (?!Fri, 09 Nov 2001)|Message-ID:\s+<\d+\.).*", b"generated", text)
    return envelope.mail_from, envelope.rcpt_tos, text


@pytest.mark.parametrize("name", MESSAGES)
def test_the_server_receives_the_same_bytes_as_from_the_smtp_backend(name, server, use_backend):
    with translation.override("de"):
        assert MESSAGES[name]().send() == 1
    assert server.received == []
    run_jobs()
    use_backend(SMTP)
    with translation.override("de"):
        MESSAGES[name]().send()

    queued, direct = map(summarize, server.received)
    assert queued == direct


@pytest.mark.parametrize("kind", [EmailMessage, Signed])
def test_a_retry_repeats_the_message_id_and_the_date(kind, server, time_machine):
    server.replies = ["451 Try later"]
    build(kind).send()
    run_jobs(raise_errors=False)
    time_machine.move_to(datetime.now(UTC) + timedelta(hours=1))
    run_jobs()

    first, second = (message_from_bytes(each.content, policy=email.policy.default) for each in server.attempts)
    assert (len(first.get_all("Message-ID")), len(first.get_all("Date"))) == (1, 1)
    assert (first["Message-ID"], first["Date"]) == (second["Message-ID"], second["Date"])


def test_a_message_that_is_sent_twice_gets_two_ids(server):
    message = build()
    message.send()
    message.send()
    run_jobs()

    assert len({each["Message-ID"] for each in server.messages}) == 2


@pytest.mark.parametrize(
    "fields",
    [
        {"subject": "a\nBcc: x@example.com"},
        {"headers": {"X-A": "a\nb"}},
        {"bcc": ["a@example.com\nDATA"]},
        {"to": ["@"]},
    ],
)
def test_an_invalid_message_raises_in_the_caller_and_enqueues_nothing(fields):
    with pytest.raises(ValueError):  # noqa: PT011 - the message depends on the versions
        mail.get_connection(fail_silently=True).send_messages([build(), build(**fields)])

    assert not Job.objects.exists()


class Campaign(AnymailMessage):
    @property
    def subaccount(self):
        return "shop"


@pytest.fixture
def anymail(settings, use_backend):
    settings.PGBROKER = {"EMAIL_BACKEND": "anymail.backends.test.EmailBackend"}
    use_backend(ignore_recipient_status=False)
    mail.outbox = []


def test_anymail_reads_the_same_message(anymail, use_backend):
    def send():
        message = build(
            Campaign,
            tags=[gettext_lazy("Password reset")],
            merge_data={"ada@example.com": {"name": gettext_lazy("Yes"), "count": 2}},
            send_at=datetime(2030, 1, 1, tzinfo=UTC),
            headers={"X-Count": "3"},
            alternatives=[("<p>Hi</p>", "text/html")],
            attach=[("a.png", PNG), (legacy_image(),)],
            attributes={"track_opens": False},
        )
        with translation.override("de"):
            message.send()

    send()
    run_jobs()
    use_backend("anymail.backends.test.EmailBackend", ignore_recipient_status=False)
    send()

    def describe(params):
        attachments = [(each.name, each.content, each.mimetype, each.cid) for each in params["attachments"]]
        return {name: repr(value) for name, value in (params | {"attachments": attachments}).items()}

    queued, direct = (describe(each.anymail_test_params) for each in mail.outbox)
    assert queued == direct
    assert {"tags", "merge_data", "send_at", "track_opens"} <= queued.keys()
    assert mail.outbox[0].subaccount == "shop"


def test_a_message_is_not_sent_without_an_attribute_that_its_backend_reads(anymail):
    build(attributes={"metadata": {"user": object()}}).send()

    with pytest.raises(Discard, match="'metadata'"):
        run_jobs()
    assert mail.outbox == []
