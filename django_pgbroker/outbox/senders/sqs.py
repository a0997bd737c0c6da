"""Send messages to Amazon SQS."""

import os
import re
from collections.abc import Collection, Mapping
from functools import cached_property
from hashlib import sha256
from typing import Any

import boto3  # type: ignore[import-untyped]
from botocore.exceptions import ClientError  # type: ignore[import-untyped]
from kombu.transport import SQS

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import DeliveryFailed, MessageRejected
from django_pgbroker.outbox.message import TOKEN, Message, find_queue, is_complete_task
from django_pgbroker.outbox.senders.kombu_client import VirtualSender, open_connection

_REGION = re.compile(r"\b([a-z]+(?:-[a-z]+)+-\d+)\.(?:(?:queue\.|vpce\.)?amazonaws\.com|api\.aws)")
_TOO_LARGE = re.compile(r"must be shorter than \d+ bytes|\(413\)")
_MAX_MESSAGE_BYTES = 1024 * 1024


class _MissingQueue(DeliveryFailed):
    pass


class _Channel(SQS.Channel):  # type: ignore[misc]
    """A channel with its own caches. kombu 5.5 shares them by queue name, which mixes up regions and accounts."""

    @cached_property
    def _queue_cache(self) -> dict[str, str]:
        return {}

    @cached_property
    def _predefined_queue_clients(self) -> dict[str, Any]:
        return {}

    def _create_queue(self, queue_name: str, attributes: dict[str, str]) -> Any:
        try:
            created = super()._create_queue(queue_name, attributes)
        except ClientError as error:
            raise _MissingQueue(
                f"The SQS queue {queue_name!r} does not exist in {self.region}. Create it, or check the destination's "
                f"queue, region and account. It could not be created: {error}"
            ) from error
        telemetry.warning(
            "outbox.queue_created",
            f"Created the SQS queue {queue_name!r} in {self.region}. If it should have existed, check the "
            "destination's queue, region and account.",
        )
        return created


class _Transport(SQS.Transport):  # type: ignore[misc]
    Channel = _Channel


class SqsSender(VirtualSender):
    def open_client(self) -> Any:
        timeout, given = self.destination.timeout, self.destination.options
        client = {"connect_timeout": timeout, "read_timeout": timeout, "retries": {"total_max_attempts": 2}}
        options = {"is_secure": True, **given}
        options["client-config"] = client | dict(given.get("client-config") or {})
        options["predefined_queues"] = {
            name: {**_find_region(queue["url"]), **queue}
            for name, queue in (given.get("predefined_queues") or {}).items()
        }
        options["region"] = self._choose_region(options["predefined_queues"].values())
        return open_connection(self.destination, options, transport=_Transport)

    def _choose_region(self, queues: Collection[Mapping[str, Any]]) -> str | None:
        """Return the region, unless none is needed. kombu ignores ``AWS_REGION``, and falls back to us-east-1."""
        host = self.destination.address.hostname
        region: str | None = (
            self.destination.options.get("region")
            or _find_region(host).get("region")
            or os.environ.get("AWS_REGION")
            or boto3.Session().region_name
        )
        if not (region or host or (queues and all(queue.get("region") for queue in queues))):
            raise DeliveryFailed("No AWS region is set. Set AWS_REGION, or 'region' in the destination's 'options'.")
        return region

    def send_one(self, message: Message) -> None:
        try:
            super().send_one(message)
        except _MissingQueue as error:
            # Celery's messages name their own queues, and one that is missing must not hold up the others.
            kind = MessageRejected if is_complete_task(self.destination, message.payload) else DeliveryFailed
            raise kind(str(error)) from None

    def is_too_large(self, error: Exception, envelope: dict[str, Any]) -> bool:
        """Check the size as well as the error, because the upload of a huge message can fail before SQS replies."""
        return bool(_TOO_LARGE.search(str(error))) or len(envelope["body"]) > _MAX_MESSAGE_BYTES

    def properties(self, message: Message) -> dict[str, str]:
        if not find_queue(self.destination, message).endswith(".fifo"):
            return {}
        group = message.key or message.message_id
        if not TOKEN.fullmatch(group):
            group = sha256(group.encode()).hexdigest()
        return {"MessageGroupId": group, "MessageDeduplicationId": message.message_id}


def _find_region(address: str | None) -> dict[str, str]:
    """Return the region in an AWS host name. kombu ignores it, and would send to its default region."""
    found = _REGION.search(address or "")
    return {"region": found[1]} if found else {}
