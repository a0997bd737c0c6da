"""Send messages to Amazon SQS."""

import re
from functools import cached_property
from hashlib import sha256
from typing import Any

from kombu.transport import SQS

from django_pgbroker.outbox.message import TOKEN, Message, find_queue
from django_pgbroker.outbox.senders.kombu_client import open_connection
from django_pgbroker.outbox.senders.virtual import VirtualSender

_REGION = re.compile(r"\b([a-z]+(?:-[a-z]+)+-\d+)\.(?:(?:queue\.|vpce\.)?amazonaws\.com|api\.aws)")
_TOO_LARGE = re.compile(r"must be shorter than \d+ bytes|\(413\)")
_MAX_MESSAGE_BYTES = 1024 * 1024


class _Channel(SQS.Channel):  # type: ignore[misc]
    """A channel with its own caches. kombu 5.5 shares them by queue name, which mixes up regions and accounts."""

    @cached_property
    def _queue_cache(self) -> dict[str, str]:
        return {}

    @cached_property
    def _predefined_queue_clients(self) -> dict[str, Any]:
        return {}


class _Transport(SQS.Transport):  # type: ignore[misc]
    Channel = _Channel


class SqsSender(VirtualSender):
    def open_client(self) -> Any:
        timeout, given = self.destination.timeout, self.destination.options
        client = {"connect_timeout": timeout, "read_timeout": timeout, "retries": {"total_max_attempts": 2}}
        options = {"is_secure": True, **_find_region(self.destination.address.hostname), **given}
        options["client-config"] = client | dict(given.get("client-config") or {})
        options["predefined_queues"] = {
            name: {**_find_region(queue["url"]), **queue}
            for name, queue in (given.get("predefined_queues") or {}).items()
        }
        return open_connection(self.destination, options, transport=_Transport)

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
