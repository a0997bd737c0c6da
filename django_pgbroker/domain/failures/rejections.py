"""Failures of one outbox message or forwarded job, which don't suggest that its destination is down."""

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import DuplicateJob, IdempotencyKeyReused, InvalidPayload, MessageRejected
from django_pgbroker.domain.failures.error_classes import name_class
from django_pgbroker.domain.names import OUTBOX_QUEUE, is_delivery

_REJECTIONS = frozenset(map(name_class, (Discard, DuplicateJob, IdempotencyKeyReused, InvalidPayload, MessageRejected)))


def list_ignored_errors(breaker: str) -> frozenset[str]:
    """Return the names of the exception classes that never open the breaker with this name.

    The rejection of one outbox message or forwarded job doesn't suggest that its destination is down.
    """
    guards_deliveries = is_delivery(breaker.removeprefix("type:")) or breaker == f"queue:{OUTBOX_QUEUE}"
    return _REJECTIONS if guards_deliveries else frozenset()
