"""Push tasks to the lists of kombu's Redis transport."""

from collections.abc import Collection
from contextlib import suppress
from typing import Any
from uuid import uuid4

from kombu.utils import json
from redis import Redis, ResponseError

from django_pgbroker.contrib.celery.moving.target import Outgoing, Target
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.outbox.senders.kombu_client import prepare_message
from django_pgbroker.outbox.senders.redis import RedisSender

#: Redis doesn't roll back a script that fails.
_PUSH = """
if redis.call('SISMEMBER', KEYS[2], ARGV[1]) == 1 then return 1 end
if redis.call('PTTL', KEYS[1]) >= 0 then return 0 end
redis.call('SADD', KEYS[2], ARGV[1])
local reply = redis.pcall('LPUSH', KEYS[1], ARGV[2])
if type(reply) == 'table' then redis.call('SREM', KEYS[2], ARGV[1]) end
return reply
"""


class RedisTarget(Target):
    def __init__(self, broker: Destination, connection: Any, receipts: str) -> None:
        self._channel = channel = connection.default_channel
        super().__init__(broker, connection, channel.global_keyprefix + receipts)
        # kombu's own client only adds the key prefix to some commands.
        self._client: Any = Redis(connection_pool=channel.client.connection_pool)
        self._sender = RedisSender(broker)
        self._sender.channel = channel
        self._refuse_eviction()

    def _refuse_eviction(self) -> None:
        """The other policies only evict keys that expire."""
        with suppress(ResponseError):  # An ACL can forbid INFO.
            memory = self._client.info("memory")
            if memory.get("maxmemory") and (policy := memory.get("maxmemory_policy", "")).startswith("allkeys"):
                raise ActionRefused(
                    f"Redis has the maxmemory-policy {policy!r}, so it may delete whole queues to make room. Set it "
                    "to 'noeviction', and run this command again."
                )

    def send(self, outgoing: Outgoing) -> None:
        channel, queue = self._channel, outgoing.task.queue
        envelope = prepare_message(channel, self.broker, outgoing.message)
        envelope["body"], encoding = channel.encode_body(envelope["body"], channel.body_encoding)
        route = {"exchange": "", "routing_key": queue}
        envelope["properties"].update(body_encoding=encoding, delivery_tag=str(uuid4()), delivery_info=route)
        step = channel.priority(min(max(outgoing.task.priority, channel.min_priority), channel.max_priority))
        key = channel.global_keyprefix + (f"{queue}{channel.sep}{step}" if step else queue)
        try:
            is_stored = self._client.eval(_PUSH, 2, key, self.receipts, outgoing.receipt, json.dumps(envelope))
        except Exception as error:
            if self._sender.is_too_large(error, envelope):
                raise Discard("The message exceeds Redis's size limit after base64 encoding.") from None
            raise
        if not is_stored:
            raise Discard("Its list in Redis is set to expire. Remove the queue's 'expires', and PERSIST the list.")

    def list_receipts(self) -> set[str]:
        return {each.decode() for each in self._client.smembers(self.receipts)}

    def forget(self, receipts: Collection[str]) -> None:
        if receipts:
            self._client.srem(self.receipts, *receipts)
