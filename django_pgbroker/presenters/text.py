"""Translated labels and counts that several pages share."""

import json
import re
from typing import TYPE_CHECKING, Any

from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext_lazy, pgettext

from django_pgbroker.domain.limits.declared import LimitValue
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.names import DEFAULT_TENANT

if TYPE_CHECKING:
    from django_stubs_ext import StrOrPromise

#: A string or a lazy translation.
type Text = StrOrPromise

#: Indenting longer JSON is slow, and can make it a hundred times as long.
_MAX_INDENTED = 1_000_000

_COUNTS = {
    "job": ngettext_lazy("%(count)s job", "%(count)s jobs", "number"),
    "archived job": ngettext_lazy("%(count)s archived job", "%(count)s archived jobs", "number"),
    "dead letter": ngettext_lazy("%(count)s dead letter", "%(count)s dead letters", "number"),
    "schedule": ngettext_lazy("%(count)s schedule", "%(count)s schedules", "number"),
}


def format_count(count: int) -> str:
    """Format an integer with the thousands separator of the active language."""
    return number_format(count, force_grouping=True)


def format_counted(count: int, kind: str) -> str:
    """Return ``1 job`` or ``3 jobs``. ``kind`` is the untranslated singular noun."""
    return _COUNTS[kind] % {"number": count, "count": format_count(count)}


def job_label(job_id: object) -> str:
    """Return ``job 7``."""
    return _("job %(id)s") % {"id": job_id}


def run_group_label(name: object) -> str:
    """Return ``run group nightly``, given a name or an ID."""
    return _("run group %(name)s") % {"name": name}


def tenant_label(tenant: str) -> str:
    """Return ``tenant acme``, or nothing for the default tenant, which is the only one in most projects."""
    return "" if tenant == DEFAULT_TENANT else _("tenant %(name)s") % {"name": tenant}


def with_tenant(name: str, tenant: str) -> str:
    """Return ``daily (tenant acme)`` for a name that is unique only within its tenant."""
    return f"{name} ({label})" if (label := tenant_label(tenant)) else name


def name_schedule(schedule: Any) -> str:
    return with_tenant(schedule.name, schedule.tenant.name)


def source_label(source: str) -> str:
    """Return the label for the source of an audit entry. An unknown source is shown as stored."""
    labels = {
        "ui": pgettext("audit source", "admin"),
        "command": pgettext("audit source", "command"),
        "code": pgettext("audit source", "code"),
        "duty": pgettext("audit source", "maintenance"),
    }
    return labels.get(source, source)


def format_amount(number: float) -> str:
    return f"{int(number):,}" if number.is_integer() and number < 1e15 else f"{number:,.6g}"


def pretty_json(value: Any) -> str:
    text = json.dumps(value, ensure_ascii=False)
    return text if len(text) > _MAX_INDENTED else json.dumps(value, indent=2, ensure_ascii=False)


def describe_job(job: Any) -> str:
    """Return ``job 7 (shop.send_receipt, queue mail)``."""
    names = {"id": job.pk, "job_type": job.job_type.name, "queue": job.queue.name}
    return _("job %(id)s (%(job_type)s, queue %(queue)s)") % names


def tag_search(tag: str) -> str:
    """Return the text that finds a tag in the admin's search box."""
    needs_quotes = re.search(r"""[\s"']""", tag)
    return f"tag:{json.dumps(tag, ensure_ascii=False) if needs_quotes else tag}"


def describe_attempts(job: Any) -> str:
    return f"{job.attempt}/{job.max_attempts}"


def kind_label(kind: int) -> str:
    return {
        LimitKind.CONCURRENCY: pgettext("limit kind", "concurrency"),
        LimitKind.RATE: pgettext("limit kind", "rate"),
        LimitKind.WEIGHT: pgettext("limit kind", "weight"),
    }[LimitKind(kind)]


def describe_value(value: LimitValue | None) -> str:
    """Return ``5`` or ``100 per 60 s, burst 1``. The period is in the unit that operators enter."""
    if value is None:
        return ""
    if value.per_seconds is None or value.burst is None:
        return format_count(value.maximum)
    return _("%(count)s per %(seconds)s s, burst %(burst)s") % {
        "count": format_count(value.maximum),
        "seconds": format_amount(value.per_seconds),
        "burst": format_count(value.burst),
    }
