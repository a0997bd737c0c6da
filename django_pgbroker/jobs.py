"""The built-in job types: slow operator actions, email, outbox destinations and forwarding to other databases.

The parameters are stored with jobs, so keep them compatible. The code that does the work is imported on first use.
"""

import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import django
from django.conf import settings
from django.core.signals import setting_changed
from django.utils.module_loading import import_string

from django_pgbroker.conf import get_settings, is_configured
from django_pgbroker.conf.declarations import MAX_TIMEOUT_SECONDS
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.internal_headers import SCOPE_HEADER
from django_pgbroker.domain.names import (
    BULK_JOB_TYPE,
    GROUP_JOB_TYPE,
    MAIL_BACKEND,
    MAIL_JOB_TYPE,
    RELEASE_JOB_TYPE,
    REORDER_JOB_TYPE,
)
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.job_types import job
from django_pgbroker.registry import registry
from django_pgbroker.tenancy import Scope, Scoped, active_scope


def _background_job(name: str) -> Callable[[Callable[..., Any]], Any]:
    """Declare a built-in job type. Its handler must be resumable, because a bad deploy can kill it many times."""
    return job(name, executor="thread", timeout=MAX_TIMEOUT_SECONDS, max_attempts=20, quarantine_after=20)


def _run(path: str, arguments: dict[str, Any]) -> Any:
    """Call a function with the tenants that were active when the action was requested."""
    names, is_all = arguments["ctx"].headers.get(SCOPE_HEADER, active_scope.get()[:2])
    with Scoped(Scope(tuple(names), is_all)):
        return import_string(path)(**arguments)


@_background_job(BULK_JOB_TYPE)
def change_jobs(
    *,
    verb: str,
    chosen: dict[str, Any],
    options: dict[str, Any],
    actor: dict[str, Any],
    cutoff: dict[str, Any],
    using: str,
    ctx: Any,
) -> Any:
    return _run("django_pgbroker.operations.actions.bulk_job.change_jobs_in_background", locals())


@_background_job(GROUP_JOB_TYPE)
def change_group(
    *,
    verb: str,
    run_group: int,
    options: dict[str, Any],
    origin: dict[str, Any],
    actor: dict[str, Any],
    asked_at: str,
    using: str,
    ctx: Any,
) -> Any:
    return _run("django_pgbroker.operations.workflows.group_members.change_group_in_background", locals())


@_background_job(RELEASE_JOB_TYPE)
def release_error(*, fingerprint: str, using: str, ctx: Any) -> Any:
    return _run("django_pgbroker.operations.failures.quarantine.release_in_background", locals())


@_background_job(REORDER_JOB_TYPE)
def reorder_queue(*, queue: str, ageing_seconds: int, actor: str, reason: str | None, using: str, ctx: Any) -> Any:
    return _run("django_pgbroker.operations.actions.queues.reorder_in_background", locals())


_declare_destinations = lazy_function("django_pgbroker.outbox.job_types.declare_destinations")
_declare_forwarders = lazy_function("django_pgbroker.operations.enqueue.forwarder.declare_forwarders")
_follow_outbox_setting = lazy_function("django_pgbroker.outbox.job_types.follow_setting")
_declare_mail = lazy_function("django_pgbroker.mail.delivery.declare_job_type")


def _uses_mail() -> bool:
    """Go by the paths, because importing another package's backend would slow down every process."""
    if is_configured("EMAIL_BACKEND"):
        return True
    if django.VERSION >= (6, 1) and (mailers := getattr(settings, "MAILERS", None)) is not None:
        return any(mailer.get("BACKEND") == MAIL_BACKEND for mailer in mailers.values())
    with warnings.catch_warnings(action="ignore"):  # Django 6.1 deprecates the setting.
        return bool(settings.EMAIL_BACKEND == MAIL_BACKEND)


def _on_setting_changed(*, setting: str, value: object, **_: object) -> None:
    if setting == "PGBROKER":
        _follow_outbox_setting(value)
        with suppress(ConfigurationError):  # get_settings() reports it.
            _declare_forwarders()
    if setting in ("PGBROKER", "EMAIL_BACKEND", "MAILERS"):
        registry.forget(MAIL_JOB_TYPE)
        with suppress(ConfigurationError):
            get_settings()
            if _uses_mail():
                _declare_mail()


if get_settings().outbox:
    _declare_destinations(get_settings().outbox)
if get_settings().has_several_databases:
    _declare_forwarders()
if _uses_mail():
    _declare_mail()
setting_changed.connect(_on_setting_changed)
