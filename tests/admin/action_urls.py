"""The URL of every admin action, discovered from the registered admin classes, with a row to apply it to."""

from dataclasses import dataclass
from typing import Any

from django.apps import apps
from django.contrib import admin
from django.urls import reverse

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Queue
from tests import factories

APP = "django_pgbroker"

#: Valid data for the schedule form.
SCHEDULE: dict[str, Any] = {
    "job": "shop.send_receipt", "argument.order_id": "7", "repeat": "cron", "cron": "0 9 * * *", "tz": "UTC",
    "missing": "next_valid", "repeated": "first", "day_rule": "either", "misfire": "run_once", "overlap": "allow",
}  # fmt: skip

#: The form values that each action requires on its confirmation page.
VALUES: dict[str, dict[str, Any]] = {
    "job.postpone": {"delay": "5"},
    "job.set_priority": {"priority": "7"},
    "job.move": {"queue": "other"},
    "job.edit": {"argument.order_id": "8"},
    "job.clone": {"argument.order_id": "8"},
    "job.enqueue": {"job_type": "shop.send_receipt", "argument.order_id": "8"},
    "queue.set": {"ageing_seconds": "30"},
    "limit.set": {"name": "tenant:*", "concurrency": "3"},
    "limit.reset": {"kind": "concurrency"},
    "error.note": {"note": "known"},
    "schedule.create": {"name": "new", "tenant": "default", "is_enabled": "on", **SCHEDULE},
    "schedule.edit": SCHEDULE,
    "schedule.backfill": {"first": "2026-01-01 00:00", "last": "2026-01-02 12:00"},
    "signal.send": {"name": "approved", "tenant": "default"},
    "worker.resize": {"concurrency": "3"},
    "worker.pause_queue": {"queue": "default"},
    "worker.resume_queue": {"queue": "away"},
}


@dataclass(frozen=True)
class ActionURL:
    """The URL of an action on one model, either for a single row or for the list."""

    model: str
    action: Action
    url_name: str
    is_for_row: bool

    def __str__(self) -> str:
        return f"{self.model}-{self.action.name}-{'one' if self.is_for_row else 'list'}"

    def of(self, row: Any) -> str:
        """Return the URL. ``row`` is ignored for an action on the list."""
        return reverse(f"admin:{self.url_name}", args=(row.pk,) if self.is_for_row else ())

    def make_row(self) -> Any:  # noqa: PLR0911 (one case per model)
        """Create a row that the action applies to."""
        factories.QueueFactory(name="other")
        if self.model == "queue":
            factories.QueueFactory(name="default")
            factories.JobTypeFactory(name="pgbroker.reorder_queue")
            factories.JobFactory(queue=factories.QueueFactory(name="mail"))
            paused = {"paused_at": factories.timezone.now(), "paused_by": "ada"}
            Queue.objects.filter(name="mail").update(**(paused if self.action.name == "queue.resume" else {}))
            return Queue.objects.get(name="mail")
        if self.model == "breaker":
            return factories.BreakerFactory(state=1 if self.action.name == "breaker.close" else 0)
        if self.model == "jobtype":
            when = factories.timezone.now() if self.action.name == "job_type.release" else None
            return factories.JobTypeFactory(name="shop.charge", quarantined_at=when)
        if self.model == "tenant":
            return factories.TenantFactory(name="acme")
        if self.model == "worker":
            return factories.WorkerFactory(queues={"default": 1, "away": 1}, paused_queues=["away"])
        if self.model in {"signal", "limit", "schedule"}:
            return make_signal_limit_or_schedule(self.action)
        if self.model == "rungroup":
            return make_group(self.action)
        if self.model == "errorgroup":
            return make_error(self.action)
        return make_job(self.model, self.action.states or frozenset(JobState))


def make_signal_limit_or_schedule(action: Action) -> Any:
    """Create a signal, a limit or a schedule. The schedule is disabled if the action enables it."""
    if action.name == "signal.send":
        return factories.SignalFactory()
    if action.subject == "limit":
        return factories.LimitFactory()
    return factories.ScheduleFactory(is_enabled=action.name != "schedule.enable")


def make_group(action: Action) -> Any:
    """Create an open run group with one member that can be cancelled and one that can be redriven."""
    group = factories.RunGroupFactory(
        sealed_at=None if action.name == "run_group.seal" else factories.timezone.now(), member_count=2, failed_count=1
    )
    factories.JobFactory(run_group=group)
    factories.ArchivedJobFactory(dead=True, run_group=group)
    return group


def make_error(action: Action) -> Any:
    """Create an error group with a dead letter, muted or quarantined if the action requires it."""
    factories.ArchivedJobFactory(dead=True)
    column = {"error.unmute": "muted_at", "error.release": "quarantined_at"}.get(action.name)
    given = {column: factories.timezone.now()} if column else {}
    return factories.ErrorGroupFactory(fingerprint=42, dead_count=1, **given)


def make_job(model: str, states: frozenset[JobState]) -> Any:
    """Create a job for the admin page of ``model``, in one of ``states``."""
    if model == "job":
        state = next(state for state in sorted(states) if state in (0, 2, 4))
        return factories.JobFactory(state=state, attempt=1 if state is JobState.SCHEDULED else 0)
    if model == "deadletter":
        return factories.ArchivedJobFactory(dead=True)
    return factories.ArchivedJobFactory(state=max(state for state in states if state.is_finished))


def find_action_urls() -> list[ActionURL]:
    """Return the action URLs of the default admin site."""
    found = []
    for model in apps.get_app_config(APP).get_models():
        model_admin = admin.site._registry.get(model)
        if model_admin is None or not hasattr(model_admin, "extra_button_handlers"):
            continue
        model_admin.get_urls()
        for handler in model_admin.extra_button_handlers.values():
            name = str(model._meta.model_name)
            if action := handler.config.get("action"):
                found.append(ActionURL(name, action, handler.url_name, bool(handler.change_form)))
    return found


ACTION_URLS = find_action_urls()

#: The actions that can be applied to selected rows of a list.
BULK_ACTION_URLS = [
    each
    for each in ACTION_URLS
    if not each.is_for_row and each.action.name not in {"job.enqueue", "schedule.create", "signal.send", "limit.set"}
]


def snapshot_rows() -> dict[str, list[dict[str, Any]]]:
    """Return a snapshot of all rows that an action could change."""
    names = (
        "job", "jobpayload", "archivedjob", "queue", "worker", "auditentry", "errorgroup", "breaker", "jobtype",
        "rungroup", "schedule", "schedulerun", "signal", "limit",
    )  # fmt: skip
    return {name: list(apps.get_model(APP, name).objects.order_by("pk").values()) for name in names}
