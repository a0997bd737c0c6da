"""The class that projects pass to ``sentry_sdk.init()``."""

from collections.abc import Iterable

import sentry_sdk
from sentry_sdk.integrations import Integration
from sentry_sdk.scope import global_event_processors

from django_pgbroker.contrib.sentry.events import Event, Hint, filter_event, hide_secrets
from django_pgbroker.contrib.sentry.task_scopes import protect_tasks
from django_pgbroker.contrib.sentry.tracer import Options, SentryTracer
from django_pgbroker.runtime.tracing import tracer_finders


class PgBrokerIntegration(Integration):
    """Report failed jobs to Sentry, and run each attempt in its own scope and transaction. Requires the `sentry` extra.

    Call `sentry_sdk.init()` in your settings, so that workers and their child processes run it too.

    Args:
        report_retries: Report every failed attempt. By default, a failure is only reported if the job becomes a dead
            letter or is quarantined for crashing workers.
        monitor_schedules: Send cron check-ins for all schedules, or for those whose names match these shell-style
            patterns. Sentry charges for each monitor.
        propagate_traces: Continue the trace in which a job was enqueued. If false, each attempt starts a new trace.
        include_local_variables: Let Sentry send the local variables of your handlers, which include their arguments.
            They are never sent for jobs with hidden arguments.

    Examples:
        ```python
        sentry_sdk.init(dsn=SENTRY_DSN, integrations=[PgBrokerIntegration(monitor_schedules=["billing.*"])])
        ```
    """

    identifier = "pgbroker"

    def __init__(
        self,
        *,
        report_retries: bool = False,
        monitor_schedules: bool | Iterable[str] = False,
        propagate_traces: bool = True,
        include_local_variables: bool = False,
    ) -> None:
        if isinstance(monitor_schedules, bool):
            monitor_schedules = ["*"] if monitor_schedules else []
        patterns = (monitor_schedules,) if isinstance(monitor_schedules, str) else tuple(monitor_schedules)
        self._tracer = SentryTracer(Options(report_retries, patterns, propagate_traces, include_local_variables))

    @staticmethod
    def setup_once() -> None:
        tracer_finders.append(_find_tracer)
        # It must precede Sentry's deduplication, which would remember the exception of a dropped log record and then
        # drop the job's own event.
        global_event_processors.insert(0, _filter_event)  # type: ignore[arg-type]


def protect_events() -> None:
    """Keep hidden arguments out of Sentry's events, whether or not the project uses the integration."""
    if hide_secrets not in global_event_processors:
        global_event_processors.append(hide_secrets)  # type: ignore[arg-type]
        protect_tasks()


def _find_tracer() -> SentryTracer | None:
    client = sentry_sdk.get_client()
    integration = client.get_integration(PgBrokerIntegration)
    # A client without a DSN has no transport.
    return integration._tracer if integration and client.transport else None


def _filter_event(event: Event, hint: Hint | None) -> Event | None:
    return filter_event(event, hint or {}) if _find_tracer() else event
