"""Store a message as a job in the caller's transaction."""

from uuid import UUID, uuid4

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.errors import UnknownDestination, show_value
from django_pgbroker.domain.internal_headers import SEQUENCE_HEADER
from django_pgbroker.domain.names import OUTBOX_PREFIX, OUTBOX_QUEUE, suggest
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.domain.validation import plain, read_text
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.outbox.message import check_payload
from django_pgbroker.registry import registry

#: ``ROUTES`` or a tenant's queue could otherwise move a message out of the caller's database.
_OPTIONS = JobOptions(queue=OUTBOX_QUEUE)


def publish(
    destination: str, payload: object, *, key: str | int | UUID | None = None, using: str | None = None
) -> JobHandle:
    """Store a message in the current transaction. A worker delivers it at least once after the commit.

    Args:
        destination: A name from `PGBROKER["OUTBOX"]`.
        payload: A JSON value. Convert a `Decimal`, `UUID` or `datetime` to a string first. For a Celery destination,
            a dict with `task` and optionally `args` and `kwargs`.
        key: Messages with the same key and destination are delivered in order. It is sent as a string.
        using: The alias of your transaction's database. Defaults to `DATABASE`, or to the database in
            `QUEUE_DATABASES` that has an open transaction.

    Returns:
        The handle of the job that delivers the message.

    Raises:
        UnknownDestination: The destination is not in the settings.
        InvalidPayload: The payload is not JSON, or is too large.
        InvalidOption: The key is invalid.

    Examples:
        ```python
        with transaction.atomic():
            order = Order.objects.create(customer=customer)
            outbox.publish("orders", {"type": "order.created", "order_id": order.pk}, key=order.pk)
        ```
    """
    target = _find_destination(plain(destination))
    check_payload(target, payload)
    key = plain(key)
    text = read_text("key", str(key) if type(key) is int or isinstance(key, UUID) else key)
    return store_message(target, payload, text, using)


def store_message(target: Destination, payload: object, key: str | None = None, using: str | None = None) -> JobHandle:
    """Store a message whose payload and key are valid."""
    job_type = registry.get(OUTBOX_PREFIX + target.name)
    arguments = {"message_id": str(uuid4()), "payload": payload, "key": key}
    headers = {} if key is None else {SEQUENCE_HEADER: f"{job_type.name}:{key}"}
    try:
        job = prepare_job(job_type, arguments, _OPTIONS, using, own_headers=headers)
        return enqueue_jobs([job], is_project_call=True)[0]
    except SynchronousOnlyOperation:
        raise SynchronousOnlyOperation("publish() can't run in async code. Use 'await outbox.apublish(...)'.") from None


async def apublish(
    destination: str, payload: object, *, key: str | int | UUID | None = None, using: str | None = None
) -> JobHandle:
    """Publish a message from async code. See `publish()`."""
    return await sync_to_async(publish, thread_sensitive=True)(destination, payload, key=key, using=using)


def _find_destination(name: object) -> Destination:
    known = get_settings().outbox
    if not isinstance(name, str) or "://" in name:
        raise UnknownDestination("The destination must be a name from PGBROKER['OUTBOX']. Put its URL in that setting.")
    if name not in known:
        hint = suggest(name, known) or "Add it to PGBROKER['OUTBOX']."
        raise UnknownDestination(f"Unknown outbox destination {show_value(name)}. {hint}")
    return known[name]
