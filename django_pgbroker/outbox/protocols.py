"""The sender and the client libraries of each kind of destination. Only a process that delivers imports them."""

import sys
from importlib.util import find_spec
from typing import NamedTuple

from django.utils.module_loading import import_string

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.outbox.senders.base import Sender


class Protocol(NamedTuple):
    """A sender's path under ``senders``, its batch size, and its libraries with the pip extra that installs them."""

    sender: str
    batch_size: int
    libraries: tuple[str, ...] = ()
    extra: str = "outbox"


PROTOCOLS = {
    "rabbitmq": Protocol("rabbitmq.RabbitSender", 100, ("kombu",)),
    "redis": Protocol("redis.RedisSender", 100, ("kombu", "redis")),
    "sqs": Protocol("sqs.SqsSender", 10, ("kombu", "boto3")),
    "kafka": Protocol("kafka.KafkaSender", 100, ("confluent_kafka",), "kafka"),
    "webhook": Protocol("webhook.WebhookSender", 10),
    "dummy": Protocol("base.DummySender", 100),
}


def check_libraries(destination: Destination) -> None:
    protocol = PROTOCOLS[destination.kind]
    extras = {"celery": "celery"} if destination.celery and protocol.libraries else {}
    for library, extra in (extras | dict.fromkeys(protocol.libraries, protocol.extra)).items():
        # Once imported, kombu has no __spec__, which makes find_spec() raise.
        if not sys.modules.get(library) and find_spec(library) is None:
            raise ConfigurationError(
                f"PGBROKER['OUTBOX'][{destination.name!r}] requires {library}, which is not installed. Run: "
                f"pip install 'django-pgbroker[{extra}]'"
            )


def create_sender(destination: Destination) -> Sender:
    sender: Sender = import_string(f"django_pgbroker.outbox.senders.{PROTOCOLS[destination.kind].sender}")(destination)
    return sender
