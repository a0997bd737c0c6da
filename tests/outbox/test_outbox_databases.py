"""The outbox with several databases."""

import pytest
from django.db import transaction

from django_pgbroker import JobState, outbox
from tests.multiple_databases.conftest import jobs_database_name, primaries
from tests.outbox.sending import deliver

__all__ = ["jobs_database_name", "primaries"]


@pytest.mark.parametrize("alias", ["default", "jobs"])
def test_a_message_joins_the_open_transaction(endpoint, alias):
    for commits in (False, True):
        with transaction.atomic(using=alias):
            handle = outbox.publish("orders", commits, key="a")
            transaction.set_rollback(not commits, using=alias)

    deliver()

    assert endpoint.payloads == [True]
    assert handle.status() is JobState.COMPLETED
