"""Helpers that build admin URLs, create a row for each model, and parse admin pages."""

import re
from typing import Any

from django.urls import reverse
from django.utils.html import strip_tags

from tests import factories

MODELS = [
    "job",
    "archivedjob",
    "deadletter",
    "execution",
    "queue",
    "worker",
    "auditentry",
    "errorgroup",
    "breaker",
    "jobtype",
    "rungroup",
    "schedule",
    "schedulerun",
    "signal",
    "limit",
    "tenant",
]


def list_url(model: str) -> str:
    return reverse(f"admin:django_pgbroker_{model}_changelist")


def detail_url(model: str, object_id: object) -> str:
    return reverse(f"admin:django_pgbroker_{model}_change", args=(object_id,))


def make_row(model: str) -> Any:
    """Create one row for the admin page of ``model``."""
    return {
        "job": factories.JobFactory,
        "archivedjob": factories.ArchivedJobFactory,
        "deadletter": lambda: factories.ArchivedJobFactory(dead=True),
        "execution": lambda: factories.ExecutionFactory(failed=True),
        "queue": factories.QueueFactory,
        "worker": factories.WorkerFactory,
        "errorgroup": factories.ErrorGroupFactory,
        "auditentry": factories.AuditEntryFactory,
        "breaker": factories.BreakerFactory,
        "jobtype": factories.JobTypeFactory,
        "rungroup": factories.RunGroupFactory,
        "schedule": factories.ScheduleFactory,
        "schedulerun": factories.ScheduleRunFactory,
        "limit": factories.LimitFactory,
        "tenant": lambda: factories.TenantFactory(name="acme"),
        "signal": factories.SignalFactory,
    }[model]()


def url_of(model: str, row: Any) -> str:
    """Return the URL of the detail page of ``row``."""
    return detail_url(model, f"{row.job_id}-{row.lease_token}" if model == "execution" else row.pk)


def levels_of(response: Any) -> list[str]:
    """The level of each message on the page: ``success``, ``warning`` or ``error``."""
    return [message.level_tag for message in response.context["messages"]]


def sections_of(browser: Any, url: str) -> list[Any]:
    """The sections of a detail page."""
    return list(browser.get(url).context["sections"])


def notices_in(page: str, level: str) -> list[str]:
    """The text of the messages with this level."""
    return [strip_tags(text) for text in re.findall(rf'<li class="{level}">(.*?)</li>', page, re.S)]


def heading_of(page: str) -> str:
    return strip_tags(re.findall(r"<h1.*?</h1>", page, re.S)[-1])
