"""The handler of outbox jobs, and its connection pool."""

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from time import monotonic

from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard, Snooze
from django_pgbroker.domain.errors import DeliveryFailed
from django_pgbroker.outbox.protocols import create_sender
from django_pgbroker.outbox.senders.base import Sender
from django_pgbroker.worker.handlers.chunk import ChunkJob

#: Load balancers drop idle connections silently, often after a minute. Using one would cost a timeout.
_LONGEST_IDLE_SECONDS = 50


class Relay:
    """Deliver batches to one destination. Each running batch has a connection to itself."""

    def __init__(self, destination: Destination) -> None:
        self._destination = destination
        self._idle: deque[tuple[Sender, float]] = deque()

    def deliver(self, jobs: Sequence[ChunkJob]) -> None:
        """Deliver outbox messages."""
        pending = {job.arguments: job for job in jobs}
        remainder: Exception = Snooze(1, "the destination was too slow for the whole batch")
        try:
            with self._borrow() as sender:
                for message, error in sender.send(list(pending)):
                    if error is None:
                        pending[message].complete()
                    else:
                        pending[message].fail(self._sanitize(error))
                    del pending[message]
        except Exception as error:
            remainder = self._sanitize(error)
        for job in pending.values():
            job.fail(remainder)

    def close(self) -> None:
        while self._idle:
            _close(self._idle.pop()[0])

    @contextmanager
    def _borrow(self) -> Iterator[Sender]:
        idle = self._take_idle()
        sender = idle or create_sender(self._destination)
        try:
            if idle is None:
                sender.open()
            yield sender
        except BaseException:
            _close(sender)
            raise
        self._idle.append((sender, monotonic()))

    def _take_idle(self) -> Sender | None:
        while True:
            try:
                sender, since = self._idle.pop()
            except IndexError:
                return None
            if monotonic() - since < _LONGEST_IDLE_SECONDS and sender.is_usable():
                return sender
            _close(sender)

    def _sanitize(self, error: Exception) -> Exception:
        """Return a new exception, because the text, causes and frames of the original can contain credentials."""
        is_own = isinstance(error, DeliveryFailed | Discard)
        detail = str(error) if is_own else f"{type(error).__name__}: {error}"
        text = f"Could not deliver to {self._destination.name!r}. {self._destination.redact(detail)}"
        if isinstance(error, Discard):
            return Discard(text)
        return DeliveryFailed(text, error.headers if isinstance(error, DeliveryFailed) else None)


def _close(sender: Sender) -> None:
    with suppress(Exception):
        sender.close()
