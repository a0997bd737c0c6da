"""Register a job type for each outbox destination. Its handler receives the messages in batches."""

from collections.abc import Mapping
from contextlib import ExitStack, suppress
from functools import partial

from django_pgbroker.conf.declarations import MAX_ATTEMPTS, MAX_SNOOZES
from django_pgbroker.domain.destinations import MAX_TIMEOUT_SECONDS, Destination, read_destinations
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.failures.breakers import CircuitBreaker
from django_pgbroker.domain.names import OUTBOX_PREFIX, OUTBOX_QUEUE
from django_pgbroker.outbox.delivery import Relay
from django_pgbroker.outbox.message import Message, check_change
from django_pgbroker.outbox.protocols import PROTOCOLS, check_libraries
from django_pgbroker.registry import JobType, registry

#: The limit for a complete Celery message. ``publish()`` applies ``PAYLOAD_LIMIT_BYTES`` itself.
_MAX_CELERY_BYTES = 16 * 1024 * 1024

_declared = ExitStack()


def follow_setting(value: object) -> None:
    """Declare the destinations of a ``PGBROKER`` setting that a test has overridden."""
    destinations: Mapping[str, Destination] = {}
    with suppress(ConfigurationError):  # get_settings() reports it.
        destinations = read_destinations(value.get("OUTBOX", {}) if isinstance(value, Mapping) else {})
    declare_destinations(destinations)


def declare_destinations(destinations: Mapping[str, Destination]) -> None:
    """Replace the job types of the previous destinations."""
    _declared.close()
    for name, destination in destinations.items():
        check_libraries(destination)
        relay = Relay(destination)
        job_type = JobType(
            OUTBOX_PREFIX + name,
            relay.deliver,
            queue=OUTBOX_QUEUE,
            chunk=PROTOCOLS[destination.kind].batch_size,
            arguments=Message,
            # About 33 hours, even if there are too few messages to open the breaker.
            max_attempts=MAX_ATTEMPTS,
            retry_policy=Exponential(cap_seconds=240),
            breaker=CircuitBreaker(window=30, open_for=5),
            timeout_seconds=10 * MAX_TIMEOUT_SECONDS,
            max_snoozes=MAX_SNOOZES,
            quarantine_after=MAX_ATTEMPTS,
            payload_limit_bytes=_MAX_CELERY_BYTES if destination.celery else 0,
            check_change=partial(check_change, destination),
        )
        registry.register(job_type)
        _declared.callback(relay.close)
        _declared.callback(registry.forget, OUTBOX_PREFIX + name)
