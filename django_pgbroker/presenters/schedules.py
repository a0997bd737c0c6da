"""The page of a schedule, and the preview of a definition that is not stored."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any

from django.utils.text import capfirst
from django.utils.translation import gettext as _

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.schedules.descriptions import POLICY_LABELS, describe_owner, describe_target
from django_pgbroker.domain.schedules.occurrence_states import OccurrenceState
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.domain.schedules.spec import ScheduleSpec, read_schedule
from django_pgbroker.domain.schedules.status import ScheduleStatus
from django_pgbroker.domain.schedules.targets import GroupTemplate
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, find_zone
from django_pgbroker.operations.schedules.history import MAX_HEATMAP_RUNS, RecentRuns, RunOverview
from django_pgbroker.operations.schedules.overview import ScheduleDetail, ScheduleOverview
from django_pgbroker.operations.schedules.preview import SchedulePreview
from django_pgbroker.presenters.text import format_count, pretty_json
from django_pgbroker.presenters.values import (
    ExactTime,
    Field,
    Joined,
    Label,
    ListLink,
    LocalTime,
    Section,
    Styled,
    Table,
    created_link,
    creation_delay,
    describe_missed_occurrences,
    joined,
    name,
    operator_decision,
    optional,
    schedule_badge,
)
from django_pgbroker.runtime.encryption import redact_arguments
from django_pgbroker.runtime.schedule_secrets import redact_definition


def schedule_sections(detail: ScheduleDetail) -> list[Section]:
    overview, preview = detail.overview, detail.preview
    sections = [*_notices(overview), Section(_("Schedule"), _fields(detail))]
    if overview.spec is None or preview is None:
        return [*sections, _invalid(overview.schedule), _history(detail, UTC_NAME)]
    cron, zone = overview.spec.recurrence.cron, overview.spec.recurrence.zone
    upcoming, past = run_time_sections(preview, detail.past_runs, is_inactive=overview.is_inactive)
    timing = optional((_("Cron expression"), cron and Styled("code", cron)), (_("Time zone"), zone))
    return [
        *sections,
        _history(detail, zone),
        upcoming,
        *_calendar(detail, zone),
        Section(_("Timing"), [(_("Description"), preview.description), *timing, *policy_fields(preview)]),
        _target(overview.spec),
        replace(past, permission="view_schedulerun"),
    ]


def preview_sections(spec: ScheduleSpec, preview: SchedulePreview) -> list[Section]:
    summary = [(_("Description"), preview.description), (_("Target"), describe_target(spec)), *policy_fields(preview)]
    return [Section(_("Summary"), summary), *run_time_sections(replace(preview, past=[]))]


def policy_fields(preview: SchedulePreview) -> list[Field]:
    return [(capfirst(_(POLICY_LABELS[policy])), text) for policy, text in preview.policies]


def run_time_sections(
    preview: SchedulePreview, runs: Mapping[datetime, RunOverview] | None = None, *, is_inactive: bool = False
) -> list[Section]:
    """Return the upcoming and past run times, the latter with the outcomes of ``runs``."""
    remark = _("This schedule is inactive. These are the times at which it would run.") if is_inactive else ""
    if not preview.upcoming:
        remark = _("This schedule has no future occurrences.")
    return [
        Section(_("Upcoming runs"), table=_run_times(preview.upcoming, None), remark=remark),
        Section(_("Past run times"), table=_run_times(preview.past[::-1], runs)),
    ]


def _notices(overview: ScheduleOverview) -> list[Section]:
    row = overview.schedule
    notices = []
    if row.removed_at is not None:
        remark = _("This schedule is no longer declared in %(owner)s and does not run. You can delete it.")
        remark %= {"owner": describe_owner(row.owner)}
        notices.append(Section(_("Removed from code"), [(_("Since"), row.removed_at)], remark=remark, tone="amber"))
    if not row.is_enabled:
        notices.append(operator_decision(_("Disabled"), row.disabled_at, row.disabled_by, row.disabled_reason, "amber"))
    if row.failures:
        fields = [(_("Consecutive failures"), row.failures), (_("Last failure"), row.failed_at)]
        fields += optional((_("Next retry"), None if overview.is_inactive else row.wake_at))
        notices.append(Section(_("Failing"), fields, text=row.failure, is_prose=True, tone="red"))
    if overview.status is ScheduleStatus.LATE:
        remark = _(
            "This schedule is overdue by %(duration)s. Check that pgbroker_scheduler, or a worker without "
            "--no-maintenance, is running."
        ) % {"duration": describe_seconds(overview.lateness.total_seconds())}
        notices.append(Section(_("Late"), remark=remark, tone="amber"))
    return notices


def _fields(detail: ScheduleDetail) -> list[Field]:
    overview, row = detail.overview, detail.overview.schedule

    def linked(count: int, **filters: object) -> ListLink | str:
        text = format_count(count)
        return ListLink("schedulerun", {"schedule": row.pk, **filters}, text, text) if count else text

    owner = _("declared in %(owner)s") % {"owner": describe_owner(row.owner)} if row.owner else _("created manually")
    return [
        (_("State"), schedule_badge(overview.status.value)),
        (_("Next run"), overview.next_run_at and ExactTime(overview.next_run_at)),
        (_("Last run"), row.last_run_at),
        (_("Delay"), row.last_lateness),
        (_("Owner"), owner),
        (_("Tenant"), row.tenant.name),
        (_("Created by"), row.created_by),
        (_("Created"), row.created_at),
        (_("Runs created"), linked(row.made_count, state=OccurrenceState.MADE.value)),
        (_("Missed"), linked(row.missed_count, problem="missed")),
        (_("Skipped"), linked(row.skipped_count, state=OccurrenceState.SKIPPED.value)),
        (_("Failures"), _describe_failures(linked(len(detail.recent.failed), problem="failed"), detail.recent)),
        *optional(
            (_("Errors while enqueueing"), row.failed_count or None),
            (_("Duplicate occurrences prevented"), row.conflict_count or None),
        ),
    ]


def _describe_failures(count: ListLink | str, recent: RecentRuns) -> Joined | None:
    """Return a value such as ``5 dead or cancelled``."""
    outcomes = Counter(each.outcome for each in recent.failed).most_common()
    extent = _("in the latest %(count)s occurrences") % {"count": format_count(len(recent.runs))}
    labels = joined(f" {_('or')} ", (Label(outcome) for outcome, _count in outcomes))
    return joined(" ", [count, labels, recent.older and extent])


def _target(spec: ScheduleSpec) -> Section:
    def arguments(job: Any) -> str | None:
        return pretty_json(redact_arguments(dict(job.arguments), job.job)) if job.arguments else None

    target = spec.target
    if isinstance(target, GroupTemplate):
        rows = [(each.name, each.job.job, ", ".join(each.depends_on), arguments(each.job)) for each in target.jobs]
        rows += [(when.replace("_", " "), job.job, "", arguments(job)) for when, job in target.callbacks.items()]
        headings = (_("Job"), _("Job type"), _("Depends on"), _("Arguments"))
        return Section(_("Run group"), table=Table(headings, rows, "job,type,depends_on,arguments"))
    limits = ((_("Timeout"), target.timeout), (_("Expires after"), target.expires), (_("Deadline"), target.deadline))
    fields = optional(
        (_("Job type"), name(target.job)),
        (_("Queue"), target.queue),
        (_("Priority"), target.priority),
        (_("Maximum attempts"), target.max_attempts),
        *((label, describe_seconds(seconds)) for label, seconds in limits if seconds is not None),
    )
    return Section(_("Job"), fields, text=arguments(target))


def _run_times(times: Sequence[Occurrence], runs: Mapping[datetime, RunOverview] | None) -> Table:
    rows: list[tuple[Any, ...]] = [
        (LocalTime(each.local), each.instant, each.note and Styled("note", each.note)) for each in times
    ]
    headings = (_("Time"), _("Relative time"), _("Clock change"))
    if runs is None:
        return Table(headings, rows, "local,UTC,note", full_width=True)
    for index, each in enumerate(times):
        run = runs.get(each.instant)
        rows[index] += (schedule_badge(run.outcome), created_link(run)) if run else (None, None)
    return Table(
        (*headings, _("Outcome"), _("Job or run group")), rows, "local,UTC,note,outcome,created", full_width=True
    )


def _calendar(detail: ScheduleDetail, zone: str) -> list[Section]:
    if not (detail.runs and detail.heatmap and detail.heatmap.days):
        return []
    remark = _("Weeks start on Monday. Dates are in %(zone)s.") % {"zone": zone}
    if detail.heatmap.is_truncated:
        remark += " " + _("Only the latest %(count)s occurrences are counted.") % {
            "count": format_count(MAX_HEATMAP_RUNS)
        }
    return [Section(_("Recent weeks"), drawing=detail.heatmap, remark=remark, permission="view_schedulerun")]


def _history(detail: ScheduleDetail, zone: str) -> Section:
    rows = [
        (
            ExactTime(each.run.scheduled_for, find_zone(zone)),
            creation_delay(each),
            Label(each.cause.label),
            schedule_badge(each.outcome),
            created_link(each),
            describe_missed_occurrences(each),
        )
        for each in detail.runs
    ]
    headings = (_("Due"), _("Delay"), _("Cause"), _("Outcome"), _("Job or run group"), _("Missed"))
    more = ListLink("schedulerun", {"schedule": detail.overview.pk}, _("View all occurrences"))
    table = Table(headings, rows, "due,delay,cause,outcome,created,missed")
    remark = more if rows else _("There are no occurrences.")
    return Section(_("Recent occurrences"), table=table, remark=remark, permission="view_schedulerun")


def _invalid(schedule: Any) -> Section:
    remark = _("This schedule does not run because its definition is no longer valid.")
    try:
        read_schedule(schedule.definition)
    except InvalidSchedule as error:
        remark = f"{remark} {error}"
    return Section(_("Definition"), remark=remark, text=pretty_json(redact_definition(schedule.definition)), tone="red")
