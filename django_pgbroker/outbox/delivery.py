"""Deliver outbox messages: the job handler, and its pool of connections to a destination."""

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from time import monotonic

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard, Snooze
from django_pgbroker.domain.errors import DeliveryFailed, InvalidPayload, MessageRejected
from django_pgbroker.outbox.message import Message, has_valid_headers
from django_pgbroker.outbox.protocols import create_sender
from django_pgbroker.outbox.senders.base import RecordingSender, Sender
from django_pgbroker.runtime.redaction import redacting
from django_pgbroker.runtime.sent_messages import is_recording
from django_pgbroker.worker.handlers.chunk import ChunkJob

#: Load balancers drop idle connections silently, often after a minute. Using one would cost a timeout.
_MAX_IDLE_SECONDS = 50


#: These errors concern one message, so the connection can be reused.
_REJECTIONS = (Discard, MessageRejected, InvalidPayload)


class Relay:
    """Deliver batches to one destination. Each running batch has a connection to itself."""

    def __init__(self, destination: Destination) -> None:
        self._destination = destination
        self._servers = destination.servers
        self._secrets = destination.find_secrets()
        self._preferred = 0
        self._idle: deque[tuple[Sender, float]] = deque()

    def deliver(self, jobs: Sequence[ChunkJob]) -> None:
        """Deliver outbox messages."""
        # A message is sent only after the previous one of its key was confirmed, so each round has one of each key.
        followers = {job.claim.follows: job for job in jobs if job.claim.follows}
        for job in followers.values():
            job.is_released = True
        deadline = monotonic() + self._destination.timeout
        ready = [job for job in jobs if not job.is_released]
        while ready:
            self._deliver_at_once(ready)
            if monotonic() >= deadline:
                return
            ready = [followers[job.id] for job in ready if job.error is None and job.id in followers]
            for job in ready:
                job.is_released = False

    def _deliver_at_once(self, jobs: Sequence[ChunkJob]) -> None:
        pending = {}
        for job in jobs:
            if has_valid_headers(job.arguments):
                pending[job.arguments] = job
            else:
                job.fail(self._sanitize(Discard("The message's ID or key is invalid. Publish a new message.")))
        remainder: Exception = Snooze(1, "the destination was too slow for the whole batch")
        try:
            with redacting(self._secrets):  # A client library may log its credentials.
                self._send(pending)
        except Exception as error:
            remainder = self._sanitize(error)
        except BaseException as stop:
            # An error report would show the credentials in the client's local variables.
            raise stop.with_traceback(None) from None
        for job in pending.values():
            job.fail(remainder)

    def close(self) -> None:
        while self._idle:
            _close(self._idle.pop()[0])

    def _send(self, pending: dict[Message, ChunkJob]) -> None:
        """Send the messages, and remove each from ``pending`` when it has an outcome."""
        recorder = RecordingSender(self._servers[0]) if is_recording() else None
        sender, has_failed = recorder or self._take_idle() or self._connect(), False
        try:
            for message, error in sender.send(list(pending)):
                job = pending.pop(message)
                if error is None:
                    job.complete()
                else:
                    job.fail(self._sanitize(error))
                    has_failed |= not isinstance(error, _REJECTIONS)
        except BaseException:
            self._abandon(sender)
            raise
        if has_failed:
            self._abandon(sender)
        elif not recorder:
            self._idle.append((sender, monotonic()))

    def _connect(self) -> Sender:
        """Try each server once. Raise the error of the last."""
        first = self._preferred
        untried = self._servers[first:] + self._servers[:first]
        while True:
            sender = create_sender(untried.pop(0))
            try:
                sender.open()
            except BaseException as error:
                self._abandon(sender)
                if not untried or not isinstance(error, Exception):
                    raise
            else:
                return sender

    def _abandon(self, sender: Sender) -> None:
        """Close a sender that failed, and start with the next server from now on."""
        self._preferred = (self._servers.index(sender.destination) + 1) % len(self._servers)
        _close(sender)

    def _take_idle(self) -> Sender | None:
        while True:
            try:
                sender, since = self._idle.pop()
            except IndexError:
                return None
            if monotonic() - since < _MAX_IDLE_SECONDS and sender.is_usable():
                return sender
            _close(sender)

    def _sanitize(self, error: Exception) -> Exception:
        """Return a new exception, because the text, causes and frames of the original can contain credentials."""
        is_own = isinstance(error, DeliveryFailed | Discard)
        detail = str(error) if is_own else f"{type(error).__name__}: {error}"
        text = f"Could not deliver to {self._destination.name!r}. {self._destination.redact(detail)}"
        if isinstance(error, Discard):
            return Discard(text)
        kind = MessageRejected if isinstance(error, _REJECTIONS) else DeliveryFailed
        return kind(text, error.headers if isinstance(error, DeliveryFailed) else None)


def _close(sender: Sender) -> None:
    with suppress(Exception):
        sender.close()
