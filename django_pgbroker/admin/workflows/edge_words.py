"""Edges and run groups as words and links: for the pages of jobs and of groups, and for the drawing."""

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.contrib.admin import AdminSite
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import NOTHING, badge, breakable, link, moment
from django_pgbroker.admin.progress import draw_bar
from django_pgbroker.admin.text import job_label, run_group_label
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.domain.workflows.edges import Edge, GroupLabel, JobLabel, Standing, describe_wanted
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.workflows.group_overview import GroupOverview

#: What names an unnamed chain or group; eight digits tell most apart.
_UUID = re.compile(r"([0-9a-f]{8})(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

#: The colours of words that no other state has.
_TONES = {
    Standing.SATISFIED: "completed",
    Standing.RELEASED: "parked",
    Standing.HELD: "parked",
    Standing.WAITING: "scheduled",
    Standing.NOT_MET: "cancelled",
}


def standing_badge(standing: Standing) -> SafeString:
    """How an edge stands."""
    return badge(standing.value, _TONES.get(standing, ""))


def group_badge(state: GroupState) -> SafeString:
    """How a run group stands: an open one is as good as one that runs."""
    return badge(state.label, "running" if state is GroupState.OPEN else "")


def group_title(group: Any) -> SafeString:
    """A group's name in a list: an id of 36 characters in it is cut, and one within another group is set in."""
    short = _UUID.sub(r"\1…", group.name)
    named = (
        format_html('<span title="{}">{}</span>', group.name, short) if short != group.name else breakable(group.name)
    )
    if group.parent is None:
        return named
    within = _("in run group %(name)s") % {"name": group.parent.name}
    return format_html('<span class="pgb-quiet" title="{}">↳</span>\N{NO-BREAK SPACE}{}', within, named)


def group_bar(overview: GroupOverview) -> SafeString | str:
    """How much of it has ended, in a colour that says how it was decided."""
    if not overview.counts.members:
        return NOTHING
    return draw_bar(overview.counts.percent, "" if overview.state is GroupState.OPEN else overview.state.label)


def mark_badges(overview: GroupOverview) -> SafeString:
    """What is to be noticed of a run group; nothing of most."""
    tones = {"overdue": "failed", "unsealed": "parked"}
    return format_html_join(" ", "{}", [(badge(mark, tones[mark]),) for mark in overview.marks])


def job_name(site: AdminSite, job_id: int, labels: Mapping[int, JobLabel]) -> SafeString | str:
    """A job by what it is called, as a link."""
    label = labels.get(job_id)
    called = (label.name or label.key) if label else None
    return link(
        site, Job, job_id, _("%(name)s (job %(id)s)") % {"name": called, "id": job_id} if called else job_label(job_id)
    )


def job_state(job_id: int, labels: Mapping[int, JobLabel]) -> SafeString | str:
    """A job's state; its history may be pruned."""
    label = labels.get(job_id)
    return badge(label.state.label) if label else NOTHING


def job_kind(job_id: int, labels: Mapping[int, JobLabel]) -> SafeString | str:
    """A job's type."""
    label = labels.get(job_id)
    return breakable(label.job_type) if label else NOTHING


def describe_parent(
    site: AdminSite, edge: Edge, labels: Mapping[int, JobLabel], groups: Mapping[int, GroupLabel]
) -> tuple[Any, Any]:
    """What an edge waits for, and how that stands."""
    if edge.depends_on_job_id is not None:
        return job_name(site, edge.depends_on_job_id, labels), job_state(edge.depends_on_job_id, labels)
    if edge.depends_on_group_id is not None:
        group = groups.get(edge.depends_on_group_id)
        called = run_group_label(group.name if group else f"#{edge.depends_on_group_id}")
        when = f", {state_label(edge.callback.name.lower())}" if edge.callback is not None else ""
        named = format_html("{}{}", link(site, RunGroup, edge.depends_on_group_id, called), when)
        return named, group_badge(group.state) if group else NOTHING
    if edge.signal is not None:
        state = badge("sent", "completed") if edge.sent_at else badge("not sent", "parked")
        return _("signal %(name)s") % {"name": edge.signal}, state
    return _("%(job)s (not enqueued yet)") % {"job": describe_wanted(edge.wanted or {})}, NOTHING


def policy_words(edge: Edge) -> str:
    """What becomes of the job when what it waits for ends otherwise."""
    return state_label(edge.on_failure.label)


def deadline_of(edge: Edge, read_at: datetime) -> SafeString | str:
    """How long it waits at most."""
    return moment(edge.deadline_at, read_at)
