"""Each role can do its work with a real login, and nothing more."""

from django.core.management import call_command
from django.db import transaction

from django_pgbroker import enqueue, tenant
from django_pgbroker.models import Job


def test_a_producer_enqueues_and_cancels(roles):
    call_command("pgbroker_dbroles", "check")
    with roles.login("producer"):
        with tenant("acme"):
            with transaction.atomic():
                handle = enqueue("documents.forget_old_batches", {})
            enqueue("documents.forget_old_batches", {}, idempotency_key="a", tags=["x"])
            handle.cancel(actor="me")
            assert Job.objects.count() == 1
        assert Job.objects.count() == 0
