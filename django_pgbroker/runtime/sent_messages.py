"""While tests run, record the messages for other systems instead of sending them, as Django does with mail."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from django.core import mail

from django_pgbroker.runtime.django_internals import are_tests_running


@dataclass(frozen=True)
class SentMessage:
    """A message that a test has sent.

    Attributes:
        destination: The name in `OUTBOX`, the pattern of a URL in `CELERY_BROKERS`, or `alert webhook 1`.
        payload: The JSON value. For a task that Celery built, a dict whose `task` and `queue` name them.
        key: The key that was passed to `publish()`, as a string.
        message_id: The ID of an outbox message.
    """

    destination: str
    payload: Any
    key: str | None = None
    message_id: str | None = None


@dataclass
class _State:
    """It isn't a context variable, because a worker in the test sends from its own threads."""

    messages: list[SentMessage] = field(default_factory=list)
    mailbox: object = None
    is_allowed: bool = False
    is_test_child: bool = False


_state = _State()


def is_recording() -> bool:
    return (_state.is_test_child or are_tests_running()) and not _state.is_allowed


def record_in_child() -> None:
    """Send nothing from this child process of a test's worker. The test doesn't see the child's messages."""
    _state.is_test_child = True


def record(message: SentMessage) -> None:
    _get_messages().append(message)


def forget_messages() -> None:
    _state.messages.clear()


def _get_messages() -> list[SentMessage]:
    # Django has no signal for the start of a test, but it replaces mail.outbox then.
    if (mailbox := getattr(mail, "outbox", None)) is not _state.mailbox:
        _state.messages, _state.mailbox = [], mailbox
    return _state.messages


def get_sent_messages() -> list[SentMessage]:
    """Return the messages that this test would have sent to outbox destinations, other brokers and alert webhooks.

    Examples:
        ```python
        outbox.publish("orders", {"order_id": 7})
        run_jobs()
        assert [each.payload for each in get_sent_messages()] == [{"order_id": 7}]
        ```
    """
    return list(_get_messages())


@contextmanager
def allow_deliveries() -> Iterator[None]:
    """Send messages and Sentry check-ins for real. First point the settings at servers that the test owns.

    Examples:
        ```python
        with override_settings(PGBROKER={"OUTBOX": {"orders": local_destination}}), allow_deliveries():
            outbox.publish("orders", {"order_id": 7})
            run_jobs()
        ```
    """
    previous, _state.is_allowed = _state.is_allowed, True
    try:
        yield
    finally:
        _state.is_allowed = previous
