"""Send a task without copying its queue. An app gets this ``AMQP`` class unless it has its own."""

from typing import Any

import kombu
from celery.app import amqp


class Producer(kombu.Producer):  # type: ignore[misc]
    def maybe_declare(self, entity: Any, retry: bool = False, **retry_policy: Any) -> Any:
        """kombu remembers its declarations too, but only checks them after it has copied the queue and its exchange."""
        transport = entity and entity.can_cache_declaration and self.channel.connection
        if transport and hash(entity) in transport.client.declared_entities:
            return False
        return super().maybe_declare(entity, retry, **retry_policy)


class AMQP(amqp.AMQP):  # type: ignore[misc]
    @property
    def producer_pool(self) -> Any:
        """Celery creates a new pool after a fork."""
        pool = super().producer_pool
        if pool.Producer is kombu.Producer:
            pool.Producer = Producer
        return pool
