"""Read the tasks of kombu's Redis transport.

kombu pops a message before it records it as unacknowledged, so a kill in between would lose it. Here, one script does
both. The records have kombu's format, so Redis's workers restore them if an interrupted move is never finished.

Each script can be repeated, because redis-py may resend it. Each also starts by deleting, because a full Redis refuses
a script whose first write needs memory, and lets any other finish.
"""

import json
import time
from base64 import b64decode
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched, compress, groupby
from operator import itemgetter
from typing import Any
from uuid import uuid4

from kombu.utils import json as kombu_json
from redis import Redis, ResponseError

from django_pgbroker.contrib.celery.brokers import find_broker
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.move import BATCH, BATCH_BYTES, Left, Move, in_batches
from django_pgbroker.contrib.celery.moving.routes import find_bound_queues, read_route
from django_pgbroker.contrib.celery.moving.source import Held, Source, as_published
from django_pgbroker.domain.formatting import counted

#: Starts the tags of the messages that a move holds. A unique text and the key of their list follow.
_TAG = b"pgbroker-move:"

_TAKE = """
local taken, bytes = {}, 0
for position = 5, #ARGV do
    local tag, message = ARGV[position], nil
    local record = redis.call('HGET', KEYS[2], tag)
    if record then
        message = string.sub(record, #ARGV[1] + 1, -#ARGV[2] - 1)
    else
        redis.call('ZREM', KEYS[3], tag)
        message = redis.call('LINDEX', KEYS[1], -1)
        if not message then break end
        redis.call('ZADD', KEYS[3], ARGV[3], tag)
        redis.call('HSET', KEYS[2], tag, ARGV[1] .. message .. ARGV[2])
        redis.call('RPOP', KEYS[1])
    end
    taken[#taken + 1] = message
    bytes = bytes + #message
    if bytes >= tonumber(ARGV[4]) then break end
end
return taken
"""

#: If Redis has evicted one of the two keys, the batch in memory may be the only copy.
_FIND = """
local found = {}
for position, tag in ipairs(ARGV) do
    found[position] = redis.call('ZSCORE', KEYS[2], tag) and 1 or redis.call('HEXISTS', KEYS[1], tag)
end
return found
"""

_REMOVE = """
local removed = {}
for position, tag in ipairs(ARGV) do
    removed[position] = redis.call('HDEL', KEYS[1], tag) + redis.call('ZREM', KEYS[2], tag)
end
return removed
"""

_RESTORE = """
for _, tag in ipairs(ARGV) do
    redis.call('ZREM', KEYS[3], tag)
    local record = redis.call('HGET', KEYS[2], tag)
    if record then
        redis.call('RPUSH', KEYS[1], string.match(record, '^%[(.*),"",'))
        redis.call('HDEL', KEYS[2], tag)
    end
end
"""


class RedisSource(Source):
    """With ``takes_unacked``, also take the messages that workers hold, which is only safe if they are all gone."""

    def __init__(self, move: Move, connection: Any, *, takes_unacked: bool) -> None:
        super().__init__(move, connection)
        self._takes_unacked = takes_unacked
        self._channel = channel = connection.default_channel
        # kombu's own client only adds the key prefix to some commands.
        self._client: Any = Redis(connection_pool=channel.client.connection_pool)
        self._prefix = channel.global_keyprefix.encode()
        self._unacked = [self._prefix + key.encode() for key in (channel.unacked_key, channel.unacked_index_key)]
        self._held: dict[bytes, None] = {}

    def take(self) -> Iterator[Sequence[Held]]:
        lists = {key: (queue, self._client.llen(key)) for key, queue in self._find_lists() if queue in self.queues}
        self.move.total = sum(length for _, length in lists.values()) + sum(1 for _ in self._find_abandoned())
        for sized in in_batches(self._find_abandoned(), itemgetter(1)):
            batch = [held for held, _ in sized]
            self._held |= {each.tag: None for each in batch if each.tag.startswith(_TAG)}
            yield list({each.tag: each for each in batch}.values())  # A scan can return a record twice.
        for key, (queue, length) in lists.items():
            remaining = length
            while remaining and (batch := self._take_batch(key, queue, min(remaining, BATCH))):
                remaining -= len(batch)
                yield batch

    def _take_batch(self, key: bytes, queue: str, size: int) -> list[Held]:
        tags = [b"%s%s:%s" % (_TAG, uuid4().hex.encode(), key) for _ in range(size)]
        self._held |= dict.fromkeys(tags)
        record = "[", f',"",{json.dumps(queue)}]'
        messages = self._client.eval(_TAKE, 3, key, *self._unacked, *record, time.time(), BATCH_BYTES, *tags)
        for unused in tags[len(messages) :]:
            del self._held[unused]
        return [Held(tag, queue, partial(_read_text, queue, text)) for tag, text in zip(tags, messages, strict=False)]

    def list_still_held(self, batch: Sequence[Held]) -> Sequence[Held]:
        return list(compress(batch, self._client.eval(_FIND, 2, *self._unacked, *(each.tag for each in batch))))

    def remove(self, stored: Sequence[Held]) -> Sequence[Held]:
        tags = [each.tag for each in stored]
        for tag in tags:
            self._held.pop(tag, None)
        return list(compress(stored, self._client.eval(_REMOVE, 2, *self._unacked, *tags)))

    def restore(self) -> None:
        for key, tags in groupby(reversed(self._held), lambda tag: tag.split(b":", 2)[2]):
            for batch in batched(tags, BATCH):
                self._client.eval(_RESTORE, 3, key, *self._unacked, *batch)

    def _find_lists(self) -> Iterator[tuple[bytes, str]]:
        """Yield the key of each list of tasks, and its queue. Each priority has its own list."""
        for key in sorted(set(self._client.scan_iter(count=1000, _type="list"))):
            if not key.startswith(self._prefix):
                continue
            name = key.removeprefix(self._prefix).decode(errors="replace")
            oldest, text = None, None
            with suppress(ResponseError):  # An ACL can forbid another project's keys.
                text = self._client.lindex(key, -1)
            with suppress(Exception):
                oldest = _read_text(name, text or b"")
            base, _, priority = name.rpartition(self._channel.sep)
            # A queue's own name can end like a priority.
            is_whole = name in self.queues or (oldest and read_route(oldest) == ("", name))
            queue = base if base and priority.isdecimal() and len(priority) == 1 and not is_whole else name
            if oldest or queue in self.queues:
                yield key, queue

    def _find_unacked(self) -> Iterator[tuple[Held, int]]:
        """Yield the messages that workers or moves hold, and their sizes."""
        for tag, record in self._client.hscan_iter(self._unacked[0], count=10):
            queue = ""
            with suppress(Exception):
                _, exchange, routing_key = kombu_json.loads(record)
                [queue] = find_bound_queues(exchange, routing_key) if exchange else [routing_key]
            if tag.startswith(_TAG):  # Its message may not be JSON.
                queue = json.loads(record.rpartition(b',"",')[2][:-1])
            yield Held(tag, queue, partial(_read_record, queue, record)), len(record)

    def _find_abandoned(self) -> Iterator[tuple[Held, int]]:
        for held, size in self._find_unacked():
            if held.queue in self.queues and (self._takes_unacked or held.tag.startswith(_TAG)):
                yield held, size

    def _count_waiting(self) -> Counter[str]:
        waiting: Counter[str] = Counter()
        for key, queue in self._find_lists():
            waiting[queue] += self._client.llen(key)
        return waiting

    def list_left(self) -> Iterator[Left]:
        """The lists are counted twice, because workers take and return tasks in the meantime."""
        waiting = self._count_waiting()
        unacked: Counter[str] = Counter()
        moving: Counter[str] = Counter()
        for held, _ in self._find_unacked():
            (moving if held.tag.startswith(_TAG) else unacked)[held.queue] += 1
        waiting = (waiting | self._count_waiting()) + moving
        for queue in sorted(waiting | unacked):
            if queue not in self.queues:
                yield self._describe_other(queue, waiting[queue] + unacked[queue])
                continue
            if (count := waiting[queue] - self.move.refused[queue]) > 0:
                yield Left(
                    f"{counted(count, 'waiting task')} in queue {queue!r}. Run this command again when nothing sends "
                    "tasks there."
                )
            if unacked[queue]:
                yield Left(
                    f"{counted(unacked[queue], 'task')} that workers hold from queue {queue!r}: running, prefetched or "
                    "with an ETA. Stop the workers of Redis with a warm shutdown, and run this command again. If they "
                    "are all gone, add --unacked."
                )

    def _describe_other(self, queue: str, count: int) -> Left:
        if not queue:
            return Left(
                f"{counted(count, 'unacknowledged message')} whose queue is unclear. Run a worker on Redis until the "
                "visibility timeout has passed, and then this command."
            )
        if self.move.queues or find_broker(queue):
            return Left(f"{counted(count, 'task')} in queue {queue!r}, which stays on Redis.", is_unfinished=False)
        return Left(
            f"{counted(count, 'task')} in the unknown queue {queue!r}. If it is this project's, pass it to --queues. "
            "If it isn't, pass only this project's queues. If that name has a prefix or a priority, first restore the "
            "transport options that you used with Redis."
        )


def _read_text(queue: str, text: bytes) -> TaskMessage:
    return _read(queue, kombu_json.loads(text))


def _read_record(queue: str, record: bytes) -> TaskMessage:
    return _read(queue, kombu_json.loads(record)[0])


def _read(queue: str, payload: dict[str, Any]) -> TaskMessage:
    properties = dict(payload["properties"])
    body = b64decode(payload["body"]) if properties.pop("body_encoding", None) else payload["body"].encode()
    content = payload["content-type"], payload["content-encoding"]
    return as_published(TaskMessage(queue, body, *content, payload["headers"], properties))
