"""The occurrence of a schedule that a job was made for, on its page."""

import json
from typing import Any

from django.contrib.admin import AdminSite
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import exact_moment, link
from django_pgbroker.admin.section import Section
from django_pgbroker.domain.schedules.occurrence_note import read_occurrence
from django_pgbroker.models import Schedule
from django_pgbroker.models.state_labels import state_label


def occurrence_sections(site: AdminSite, job: Any, carrier: Any) -> list[Section]:
    """Which schedule, when it was due, what it stands for; nothing for a job that no schedule has made.

    Args:
        site: for the link.
        job: a live or archived job.
        carrier: the row with its headers: its payload, or the archived job itself; may be ``None``.
    """
    headers = getattr(carrier, "headers", None)
    occurrence = read_occurrence(json.dumps(headers)) if headers else None
    if occurrence is None:
        return []
    schedule = Schedule.objects.filter(tenant_id=job.tenant_id, name=occurrence.schedule).values_list("pk", flat=True)
    pk = schedule.first()
    facts = [
        (_("Schedule"), link(site, Schedule, pk, occurrence.schedule) if pk else occurrence.schedule),
        (_("Due"), exact_moment(occurrence.scheduled_for, job.read_at)),
        (_("Cause"), state_label(occurrence.cause)),
    ]
    if occurrence.missed is not None:
        facts.append((_("Missed occurrences"), str(occurrence.missed)))
    return [Section(_("Occurrence"), facts)]
