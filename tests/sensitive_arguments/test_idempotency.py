"""An idempotency key compares sensitive arguments too, and stores nothing that would confirm a guess."""

import pytest
from django.db import connection

from django_pgbroker import IdempotencyKeyReused, enqueue_many
from django_pgbroker.domain.limits.deduplication import hash_request
from django_pgbroker.registry import registry
from django_pgbroker.runtime.key_holders import describe_request
from django_pgbroker.testing import run_jobs
from tests.sensitive_arguments.keys import CARD, NEW, OLD

pytestmark = pytest.mark.usefixtures("no_leaks")


def assert_only_the_same_call_repeats(once, first):
    assert once.enqueue(1, CARD).id == first.id
    for arguments in ((1, "other"), (2, CARD)):
        with pytest.raises(IdempotencyKeyReused):
            once.enqueue(*arguments)


@pytest.mark.parametrize("keep", ["all", "none"])
def test_another_sensitive_value_is_another_request(declare, configure, keep):
    once = declare(keep=keep).using(idempotency_key="a")
    first = once.enqueue(1, CARD)

    assert_only_the_same_call_repeats(once, first)
    run_jobs()
    assert_only_the_same_call_repeats(once, first)
    configure(ENCRYPTION_KEYS=[NEW, OLD])
    assert_only_the_same_call_repeats(once, first)


def test_a_batch_compares_its_own_items(declare):
    once = declare().using(idempotency_key="a")

    with pytest.raises(IdempotencyKeyReused):
        enqueue_many([once.s(1, CARD), once.s(1, "other")])


def test_conflicts_can_still_be_ignored(declare):
    once = declare().using(idempotency_key="a", idempotency_conflict="ignore")

    assert once.enqueue(1, CARD).id == once.enqueue(1, "other").id


def test_a_key_that_the_previous_release_stored_is_compared_with_its_job(declare):
    once = declare().using(idempotency_key="a")
    first = once.enqueue(1, CARD)
    with connection.cursor() as cursor:
        request = hash_request(("shop.charge", '{"order":1}', "None"))
        cursor.execute("update pgbroker.job_key set request = %s where request is not null", [request])
        assert cursor.rowcount == 1

    assert_only_the_same_call_repeats(once, first)


def test_the_stored_request_depends_on_the_encryption_key(declare, configure):
    declare()
    requests = set()
    for key in (OLD, NEW):
        configure(ENCRYPTION_KEYS=[key])
        requests.add(describe_request(registry.get("shop.charge"), {"order": 1, "card": CARD}, None, "default")[0])

    assert len(requests) == 2
