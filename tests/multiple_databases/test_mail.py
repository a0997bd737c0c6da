"""An email whose queue is in another database still commits with the caller."""

from django.core import mail
from django.db import transaction

from django_pgbroker.mail import EmailBackend
from django_pgbroker.models import ArchivedJob
from tests.multiple_databases.conftest import MAPPED


def test_a_message_is_forwarded_after_the_commit(settings, mailoutbox, run_until_empty):
    real = "django.core.mail.backends.locmem.EmailBackend"
    settings.PGBROKER = {**MAPPED, "ROUTES": {"pgbroker.send_mail": "reports"}, "EMAIL_BACKEND": real}
    for subject in ("rolled back", "committed"):
        with transaction.atomic():
            EmailBackend().send_messages([mail.EmailMessage(subject, to=["ada@example.com"])])
            transaction.set_rollback(subject == "rolled back")

    run_until_empty("outbox")
    run_until_empty("reports", database="jobs")

    assert [each.subject for each in mailoutbox] == ["committed"]
    assert "committed" not in str(list(ArchivedJob.objects.values()))
