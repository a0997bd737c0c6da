"""Send mail without a job, as alerts and the delivery of a mail job do."""

from abc import ABC, abstractmethod
from typing import Any


class EnqueueingBackend(ABC):
    """The interface of ``mail.EmailBackend`` for the layers below it."""

    @abstractmethod
    def create_real_backend(self) -> Any:
        """Return a new instance of the backend that delivers the messages."""


def make_direct(backend: Any, timeout_seconds: float) -> Any:
    """Return the backend that delivers the messages of ``backend``. It gets the timeout unless it has its own."""
    if isinstance(backend, EnqueueingBackend):
        backend = backend.create_real_backend()
    if getattr(backend, "timeout", timeout_seconds) is None:
        backend.timeout = timeout_seconds
    return backend
