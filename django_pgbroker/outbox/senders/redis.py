"""Push messages to a Redis list."""

import json
from contextlib import suppress
from typing import Any

from django_pgbroker.outbox.senders.kombu_client import VirtualSender, open_connection

_LIMITS = ("proto-max-bulk-len", "client-query-buffer-limit")

#: Redis accepts no lower value for either limit.
_SMALLEST_LIMIT_BYTES = 1024 * 1024


class RedisSender(VirtualSender):
    def open_client(self) -> Any:
        destination, timeout = self.destination, self.destination.timeout
        options = {"socket_timeout": timeout, "socket_connect_timeout": timeout, **destination.options}
        tls = {f"ssl_{name}": value for name, value in (destination.tls or {}).items()}
        return open_connection(destination, options, tls)

    def is_too_large(self, error: Exception, envelope: dict[str, Any]) -> bool:
        """Compare with the server's limits, because Redis closes the connection and its reply is often lost.

        A hosted Redis may not allow CONFIG.
        """
        if (size := len(json.dumps(envelope))) > _SMALLEST_LIMIT_BYTES:
            with suppress(Exception), self.channel.conn_or_acquire() as client:
                return any(size > int(limit) for name in _LIMITS for limit in client.config_get(name).values())
        return "invalid bulk length" in str(error)
