"""Concurrent actions on one error group are serialized."""

import pytest
from django.db import transaction

from django_pgbroker import mute_error, note_error
from django_pgbroker.models import AuditEntry, ErrorGroup
from tests import factories
from tests.maintenance.connections import rows
from tests.maintenance.waiting import wait_until
from tests.operations.threads import in_thread

__all__ = ["rows"]


@pytest.mark.parametrize(("reason", "is_changed"), [("the bank is down", False), ("another", True)])
def test_concurrent_mute_waits_and_is_a_no_op_if_reason_is_unchanged(broker_database, rows, reason, is_changed):
    factories.ErrorGroupFactory(fingerprint=42)
    with in_thread(lambda: mute_error(42, actor="grace", reason=reason)) as (thread, results), transaction.atomic():
        assert mute_error(42, actor="ada", reason="the bank is down")
        thread.start()
        wait_until(rows.has_lock_waiter, "the second mute waits for the first")
    assert results == [is_changed]
    assert AuditEntry.objects.count() == 1 + is_changed
    assert ErrorGroup.objects.get().mute_reason == reason


def test_concurrent_notes_are_serialized_and_audited(broker_database, rows):
    factories.ErrorGroupFactory(fingerprint=42)
    with in_thread(lambda: note_error(42, "of grace", actor="grace")) as (thread, results), transaction.atomic():
        note_error(42, "of ada", actor="ada")
        thread.start()
        wait_until(rows.has_lock_waiter, "the second note waits for the first")
    assert results == [True]
    last = AuditEntry.objects.order_by("-pk").first()
    assert (last.before, last.after) == ({"note": "of ada"}, {"note": "of grace"})
