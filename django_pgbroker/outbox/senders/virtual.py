"""Redis and SQS, through kombu's virtual transports. The reply to each request is its confirmation."""

import re
import ssl
from abc import abstractmethod
from hashlib import sha256
from typing import Any

from django_pgbroker.outbox.message import Message
from django_pgbroker.outbox.senders.base import SequentialSender
from django_pgbroker.outbox.senders.kombu_client import open_connection, prepare_message

_GROUP_ID = re.compile("[!-~]{1,128}")


class VirtualSender(SequentialSender):
    tls: dict[str, Any] = {}

    @abstractmethod
    def transport_options(self) -> dict[str, Any]: ...

    def properties(self, message: Message) -> dict[str, str]:
        return {}

    def open(self) -> None:
        connection = open_connection(self.destination, self.transport_options(), self.tls)
        self.cleanup.callback(connection.release)
        self._channel = connection.default_channel

    def send_one(self, message: Message) -> None:
        prepared = prepare_message(self._channel, self.destination, message, **self.properties(message))
        self._channel.basic_publish(prepared, "", self.destination.queue)


class RedisSender(VirtualSender):
    tls = {"ssl_cert_reqs": ssl.CERT_REQUIRED, "ssl_check_hostname": True}

    def transport_options(self) -> dict[str, Any]:
        timeout = self.destination.timeout
        return {"socket_timeout": timeout, "socket_connect_timeout": timeout, **self.destination.options}


class SqsSender(VirtualSender):
    def transport_options(self) -> dict[str, Any]:
        timeout, options = self.destination.timeout, self.destination.options
        client = {"connect_timeout": timeout, "read_timeout": timeout, "retries": {"total_max_attempts": 2}}
        return {"is_secure": True, **options, "client-config": client | options.get("client-config", {})}

    def properties(self, message: Message) -> dict[str, str]:
        if not self.destination.queue.endswith(".fifo"):
            return {}
        group = message.key or message.message_id
        if not _GROUP_ID.fullmatch(group):
            group = sha256(group.encode()).hexdigest()
        return {"MessageGroupId": group, "MessageDeduplicationId": message.message_id}
