"""The email backend, which enqueues messages, and creates the real backend that delivers them."""

import inspect
import logging
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cached_property
from traceback import walk_stack
from typing import Any

from django.conf import settings
from django.core.exceptions import SynchronousOnlyOperation
from django.core.mail import EmailMessage
from django.core.mail.backends import locmem
from django.core.mail.backends.base import BaseEmailBackend
from django.db import Error as DatabaseError
from django.db import connections
from django.utils.asyncio import async_unsafe
from django.utils.module_loading import import_string
from django.views.decorators.debug import sensitive_variables

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, PayloadTooLarge, QueueFull, QuotaExceeded
from django_pgbroker.domain.names import MAIL_JOB_TYPE
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.lazy import lazy_function
from django_pgbroker.mail.messages import StoredMessage, check_envelope, dump_message
from django_pgbroker.registry import registry
from django_pgbroker.runtime.direct_mail import EnqueueingBackend
from django_pgbroker.runtime.sent_messages import is_recording

_prepare_job = lazy_function("django_pgbroker.operations.enqueue.prepare.prepare_job")
_enqueue_jobs = lazy_function("django_pgbroker.operations.enqueue.api.enqueue_jobs")

#: The modules and names of the functions whose mail must arrive without a worker or a commit.
_REPORTERS = {("django.core.mail", "mail_admins"), ("django.core.mail", "mail_managers"), ("logging", "handle")}


class EmailBackend(BaseEmailBackend, EnqueueingBackend):
    """An email backend that enqueues a job for each message, in your current transaction.

    Workers deliver the messages through the backend in `PGBROKER["EMAIL_BACKEND"]`, which defaults to SMTP. Alerts, log
    handlers, `mail_admins()`, `mail_managers()` and connections with their own options use that backend directly.

    Args:
        fail_silently: Return 0 if the messages can't be stored. It doesn't affect their delivery by a worker.
        backend: The dotted path of the real backend for this entry of `MAILERS`.
        **options: The arguments of the real backend.

    Examples:
        ```python
        MAILERS = {"default": {"BACKEND": "django_pgbroker.mail.EmailBackend", "OPTIONS": {"host": "localhost"}}}
        ```
    """

    alias: str | None = None
    fail_silently = False
    _path = ""

    @sensitive_variables()
    def __init__(self, fail_silently: bool = False, *, backend: str | None = None, **options: Any) -> None:
        super().__init__()
        self.fail_silently = fail_silently
        self.alias = options.get("alias")
        self._path = backend or get_settings().email_backend
        self._options = options
        self._has_own_arguments = _has_own_arguments(self.alias, {"backend": backend, **options})

    @sensitive_variables()
    def __setattr__(self, name: str, value: Any) -> None:
        """Treat an attribute of the real backend, such as ``host``, like an argument of the constructor."""
        super().__setattr__(name, value)
        is_own = name.startswith("_") or hasattr(EmailBackend, name)
        if self._path and not is_own and hasattr(self._real_backend, name):
            setattr(self._real_backend, name, value)
            self._has_own_arguments = True

    @sensitive_variables()
    def create_real_backend(self, *, fail_silently: bool = False) -> Any:
        """Return a new instance of the backend that delivers the messages. In a project's tests, that is locmem."""
        try:
            backend_class = import_string(self._path)
        except ImportError as error:
            raise ConfigurationError(
                f"The email backend {self._path!r} cannot be imported ({error}). Fix its path in "
                "PGBROKER['EMAIL_BACKEND'] or MAILERS."
            ) from error
        if isinstance(backend_class, type) and issubclass(backend_class, EmailBackend):
            raise self._explain_loop()
        if is_recording():
            return locmem.EmailBackend(alias=self.alias)
        return backend_class(**self._options, **({"fail_silently": True} if fail_silently else {}))

    @cached_property
    def _real_backend(self) -> Any:
        return self.create_real_backend(fail_silently=self.fail_silently)

    def open(self) -> Any:
        return self._real_backend.open() if self._has_own_arguments else False

    def close(self) -> None:
        if self._has_own_arguments:
            self._real_backend.close()

    @sensitive_variables()
    def send_messages(self, email_messages: Iterable[EmailMessage]) -> int:
        """Return the number of messages that were enqueued or sent. If one is invalid, none is enqueued."""
        messages = list(email_messages or ())
        if any(isinstance(message, StoredMessage) for message in messages):
            raise self._explain_loop()
        if self._has_own_arguments or _is_reporting_problem():
            return self._real_backend.send_messages(messages) or 0
        jobs = []
        for message in messages:
            if message.recipients():
                check_envelope(message, self._real_backend)
                jobs.append({"mailer": self.alias, **dump_message(message)})
        return self._enqueue(jobs) if jobs else 0

    @sensitive_variables()
    def _enqueue(self, jobs: Sequence[Mapping[str, Any]]) -> int:
        if registry.find_loaded(MAIL_JOB_TYPE) is None:
            raise ConfigurationError(
                "Workers would not run email jobs, because no setting names django_pgbroker.mail.EmailBackend. Set "
                "PGBROKER['EMAIL_BACKEND'] to the path of the backend that delivers them."
            )
        try:
            if not _can_query():
                # Async code can call send_mail() with other backends. It has no transaction to join.
                with ThreadPoolExecutor(1, "pgbroker-mail") as executor:
                    executor.submit(copy_context().run, self._store_and_disconnect, jobs).result()
            else:
                self._store(jobs)
        except (DatabaseError, PayloadTooLarge, QueueFull, QuotaExceeded) as error:
            if not self.fail_silently:
                raise
            text = f"Could not enqueue email ({type(error).__name__}). It is not sent, because fail_silently is set."
            telemetry.emit(logging.WARNING, "mail.not_enqueued", text, count=len(jobs))
            return 0
        return len(jobs)

    def _store(self, jobs: Sequence[Mapping[str, Any]]) -> None:
        job_type = registry.get(MAIL_JOB_TYPE)
        prepared = [_prepare_job(job_type, arguments, NO_OPTIONS, None) for arguments in jobs]
        # A silent failure always needs a savepoint, or it would roll back the caller's transaction unnoticed.
        _enqueue_jobs(prepared, is_project_call=not self.fail_silently)

    def _store_and_disconnect(self, jobs: Sequence[Mapping[str, Any]]) -> None:
        try:
            self._store(jobs)
            for connection in connections.all(initialized_only=True):
                if connection.connection is not None and not connection.get_autocommit():
                    connection.commit()
        finally:
            connections.close_all()

    def _explain_loop(self) -> ConfigurationError:
        return ConfigurationError(
            f"The email backend {self._path!r} would enqueue each message again. Set PGBROKER['EMAIL_BACKEND'], or the "
            "option 'backend' in MAILERS, to a backend that delivers mail."
        )


@sensitive_variables()
def _has_own_arguments(alias: str | None, options: Mapping[str, Any]) -> bool:
    """Return whether the caller has passed arguments that a worker can't read from the settings, such as a password."""
    mailer = getattr(settings, "MAILERS", {}).get(alias, {}) if alias else {}
    configured = {"alias": alias, **mailer.get("OPTIONS", {})}
    # Django passes None for a missing auth_user, and a private argument of its own.
    return any(
        value is not None and value != configured.get(name) and not name.startswith("_")
        for name, value in options.items()
    )


def _is_reporting_problem() -> bool:
    """Look among the callers, because Django has no mark or hook for an error report that needs no second setting."""
    return telemetry.report_correlation_id.get() is not None or any(
        (frame.f_globals.get("__name__"), frame.f_code.co_name) in _REPORTERS
        for frame, _ in walk_stack(inspect.currentframe())
    )


def _can_query() -> bool:
    """Ask Django, which allows queries in an event loop with ``DJANGO_ALLOW_ASYNC_UNSAFE``."""
    try:
        async_unsafe(lambda: None)()
    except SynchronousOnlyOperation:
        return False
    return True
