"""The page of one schedule: how it stands, what runs and when, what came of it, what was done to it."""

from collections.abc import Iterable
from datetime import UTC, datetime, tzinfo
from typing import Any
from zoneinfo import ZoneInfo

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils import dateformat
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import capfirst
from django.utils.translation import gettext as _

from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, exact_moment, link, list_link, moment, pretty_json
from django_pgbroker.admin.schedules.schedule_strip import draw_strip
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.admin.text import format_count, job_label, run_group_label
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.group_template import GroupTemplate
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_schedule
from django_pgbroker.domain.schedules.schedule_words import POLICY_LABELS, describe_owner, describe_target
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, find_zone
from django_pgbroker.models import Job, RunGroup, ScheduleRun
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.audit_log import AuditQuery
from django_pgbroker.operations.schedules.schedule_history import (
    MOST_IN_STRIP,
    RunOverview,
    overview_runs,
    read_heat_strip,
)
from django_pgbroker.operations.schedules.schedule_overview import (
    ScheduleDetail,
    ScheduleOverview,
    read_schedule_detail,
)
from django_pgbroker.operations.schedules.schedule_preview import SchedulePreview

#: Occurrences on the page; the list of occurrences has all.
SHOWN_RUNS = 10


#: The colours of words that no other state has.
_TONES = {
    "enabled": "active", "disabled": "paused", "late": "expired", "failing": "failed", "removed": "paused",
    "missed": "expired", "skipped": "parked", "open": "running",
}  # fmt: skip


def standing_badge(standing: ScheduleStanding) -> SafeString:
    """How a schedule stands."""
    return badge(standing.value, _TONES.get(standing.value, ""))


def outcome_badge(run: RunOverview | None) -> SafeString | str:
    """What became of an occurrence."""
    return badge(run.outcome, _TONES.get(run.outcome, "")) if run else NOTHING


def made_link(site: AdminSite, run: RunOverview | None) -> SafeString | str:
    """The job or the run group of an occurrence."""
    if run is not None and run.run.job_id is not None:
        return link(site, Job, run.run.job_id, job_label(run.run.job_id))
    if run is not None and run.run.run_group_id is not None:
        return link(site, RunGroup, run.run.run_group_id, run_group_label(run.run.run_group_id))
    return NOTHING


def missed_words(run: RunOverview) -> str:
    """The missed occurrences that a row stands for, or that its run was told."""
    return NOTHING if run.missed is None else str(run.missed)


def latency_words(run: RunOverview) -> str:
    """How long after its instant it was made; nothing of one that was not."""
    return describe_seconds(run.latency.total_seconds()) if _is_made(run) else NOTHING


def local_time(instant: datetime, zone: ZoneInfo) -> SafeString:
    """An instant by the clock of a zone, with its offset."""
    return _write_local(instant.astimezone(zone))


def wall_time(instant: datetime, zone: tzinfo = UTC) -> str:
    """An instant by the clock of a zone, without seconds where there are none."""
    return _write_wall(instant.astimezone(zone))


def is_active(schedule: Any) -> bool:
    """Whether its occurrences are made."""
    return bool(schedule.is_enabled and schedule.removed_at is None)


def schedule_sections(site: AdminSite, request: HttpRequest, schedule: Any) -> list[Section]:
    """All parts of the page, as far as the user may see them."""
    detail = read_schedule_detail(schedule)
    spec, preview = detail.overview.spec, detail.preview
    sections = [*_notices(detail.overview), _standing(detail.overview)]
    if spec is None or preview is None:
        sections.append(_unreadable(schedule))
    else:
        sections += [_when(spec, preview), _what(spec), *_calendar(detail, spec.recurrence.zone)]
        sections += [_next(schedule, preview), *_previous(site, schedule, preview)]
    sections.append(_history(site, request, detail, spec.recurrence.zone if spec else UTC_NAME))
    return sections + audit_sections(site, request, AuditQuery(schedule=schedule.pk), schedule.read_at)


def preview_sections(spec: ScheduleSpec, preview: SchedulePreview, now: datetime) -> list[Section]:
    """What a definition that is not stored would do."""
    remark = "" if preview.to_come else _("This schedule has no future occurrences.")
    table = _list_instants(preview.to_come, now) if preview.to_come else None
    sections = [
        Section(
            _("Summary"), [(_("Description"), preview.words), (_("Target"), describe_target(spec)), *_policies(preview)]
        ),
        Section(_("Upcoming runs"), table=table, remark=remark),
    ]
    if preview.past:
        sections.append(Section(_("Past run times"), table=_list_instants(preview.past[::-1], now)))
    return sections


def _notices(overview: ScheduleOverview) -> list[Section]:
    """What is to be known before all else."""
    schedule, standing = overview.schedule, overview.standing
    notices = []
    if schedule.removed_at is not None:
        facts = [(_("Since"), exact_moment(schedule.removed_at, schedule.read_at))]
        words = _("This schedule is no longer declared in %(owner)s and does not run. You can delete it.") % {
            "owner": describe_owner(schedule.owner)
        }
        notices.append(Section(_("Removed from code"), facts, remark=words, tone="amber"))
    if not schedule.is_enabled:
        facts = [
            (_("Since"), exact_moment(schedule.disabled_at, schedule.read_at)),
            (_("By"), schedule.disabled_by or NOTHING),
            (_("Reason"), schedule.disabled_reason or NOTHING),
        ]
        notices.append(Section(_("Disabled"), facts, tone="amber"))
    if standing is ScheduleStanding.FAILING:
        facts = [
            (_("Consecutive failures"), format_count(schedule.failures)),
            (_("Last failure"), exact_moment(schedule.failed_at, schedule.read_at)),
            (_("Next retry"), exact_moment(schedule.wake_at, schedule.read_at)),
        ]
        notices.append(Section(_("Failing"), facts, text=schedule.failure or "", is_prose=True, tone="red"))
    if standing is ScheduleStanding.LATE:
        since = describe_seconds(overview.lateness.total_seconds())
        words = _(
            "This schedule is overdue by %(duration)s. Check that pgbroker_scheduler, or a worker without "
            "--no-maintenance, is running."
        ) % {"duration": since}
        notices.append(Section(_("Late"), remark=words, tone="amber"))
    return notices


def _standing(overview: ScheduleOverview) -> Section:
    schedule = overview.schedule
    late = schedule.last_lateness
    facts = [
        (_("State"), standing_badge(overview.standing)),
        (_("Next run"), exact_moment(schedule.next_run_at, schedule.read_at) if is_active(schedule) else NOTHING),
        (_("Last run"), exact_moment(schedule.last_run_at, schedule.read_at)),
        (_("Delay"), NOTHING if late is None else describe_seconds(late.total_seconds())),
        (
            _("Owner"),
            _("declared in %(owner)s") % {"owner": describe_owner(schedule.owner)}
            if schedule.owner
            else _("created manually"),
        ),
        (_("Tenant"), schedule.tenant.name),
        (_("Created by"), schedule.created_by or NOTHING),
        (_("Created"), exact_moment(schedule.created_at, schedule.read_at)),
        (_("Runs created"), format_count(schedule.made_count)),
        (_("Missed"), format_count(schedule.missed_count)),
        (_("Skipped"), format_count(schedule.skipped_count)),
        (_("Failures"), format_count(schedule.failed_count)),
        (_("Conflicts"), format_count(schedule.conflict_count)),
    ]
    return Section(_("Schedule"), facts)


def _when(spec: ScheduleSpec, preview: SchedulePreview) -> Section:
    facts: list[tuple[str, Any]] = [(_("Description"), preview.words)]
    if spec.recurrence.cron is not None:
        facts.append((_("Cron expression"), format_html("<code>{}</code>", spec.recurrence.cron)))
    return Section(_("Timing"), [*facts, (_("Time zone"), spec.recurrence.zone), *_policies(preview)])


def _policies(preview: SchedulePreview) -> list[tuple[str, Any]]:
    return [(capfirst(_(POLICY_LABELS[name])), words) for name, words in preview.policies]


def _what(spec: ScheduleSpec) -> Section:
    if isinstance(spec.target, GroupTemplate):
        rows = [
            (each.name, each.job.job, ", ".join(each.depends_on) or NOTHING, _write_short(each.job.arguments))
            for each in spec.target.jobs
        ]
        rows += [
            (name.replace("_", " "), each.job, NOTHING, _write_short(each.arguments))
            for name, each in spec.target.callbacks.items()
        ]
        return Section(_("Run group"), table=Table((_("Job"), _("Job type"), _("Depends on"), _("Arguments")), rows))
    plan = spec.target
    spans = ((_("Timeout"), plan.timeout), (_("Expires after"), plan.expires), (_("Deadline"), plan.deadline))
    options = ((_("Queue"), plan.queue), (_("Priority"), plan.priority), (_("Maximum attempts"), plan.max_attempts))
    facts: list[tuple[str, Any]] = [(_("Job type"), breakable(plan.job))]
    facts += [(label, value) for label, value in options if value is not None]
    facts += [(label, describe_seconds(value)) for label, value in spans if value is not None]
    return Section(_("Job"), facts, text=pretty_json(dict(plan.arguments)) if plan.arguments else None)


def _next(schedule: Any, preview: SchedulePreview) -> Section:
    if not preview.to_come:
        return Section(_("Upcoming runs"), remark=_("This schedule has no future occurrences."))
    remark = "" if is_active(schedule) else _("This schedule is inactive. These are the times at which it would run.")
    return Section(_("Upcoming runs"), table=_list_instants(preview.to_come, schedule.read_at), remark=remark)


def _previous(site: AdminSite, schedule: Any, preview: SchedulePreview) -> list[Section]:
    if not preview.past:
        return []
    instants = [each.instant for each in preview.past]
    rows = ScheduleRun.objects.filter(schedule_id=schedule.pk, scheduled_for__in=instants)
    runs = {each.run.scheduled_for: each for each in overview_runs(rows)}
    table = _list_instants(preview.past[::-1], schedule.read_at)
    fates = [runs.get(instant) for instant in reversed(instants)]
    filled = [
        (row[0], outcome_badge(fate), made_link(site, fate), *row[1:])
        for row, fate in zip(table.rows, fates, strict=True)
    ]
    head = (table.headings[0], _("Outcome"), _("Job or run group"), *table.headings[1:])
    return [Section(_("Past run times"), table=Table(head, filled))]


def _write_local(local: datetime) -> SafeString:
    return format_html(
        '{} <span class="pgb-quiet">{}</span>', f"{dateformat.format(local, 'D')} {_write_wall(local)}", f"{local:%:z}"
    )


def _write_wall(when: datetime) -> str:
    return f"{when:%Y-%m-%d %H:%M}" if when.second == when.microsecond == 0 else f"{when:%Y-%m-%d %H:%M:%S}"


def _list_instants(instants: Iterable[Occurrence], now: datetime) -> Table:
    shown = list(instants)
    columns: dict[str, list[Any]] = {
        _("Local time"): [_write_local(each.local) for each in shown],
        _("Relative time"): [moment(each.instant, now) for each in shown],
    }
    if any(each.local.tzinfo != find_zone(UTC_NAME) for each in shown):
        columns["UTC"] = [wall_time(each.instant) for each in shown]
    if any(each.note for each in shown):
        columns[_("Clock change")] = [
            format_html('<span class="pgb-clock-note">{}</span>', each.note) if each.note else "" for each in shown
        ]
    return Table(tuple(columns), list(zip(*columns.values(), strict=True)))


def _calendar(detail: ScheduleDetail, zone: str) -> list[Section]:
    if not detail.runs:
        return []
    schedule = detail.overview.schedule
    strip = read_heat_strip(schedule.pk, zone, schedule.read_at)
    remark = _("Each column is a week, starting on Monday. Dates are in %(zone)s.") % {"zone": zone}
    if strip.is_cut:
        remark += " " + _("Only the latest %(count)s occurrences are counted.") % {"count": format_count(MOST_IN_STRIP)}
    return [Section(_("Recent weeks"), drawing=draw_strip(strip), remark=remark)] if strip.days else []


def _history(site: AdminSite, request: HttpRequest, detail: ScheduleDetail, zone: str) -> Section:
    if not detail.runs:
        return Section(_("Recent occurrences"), remark=_("There are no occurrences."))
    place = find_zone(zone)
    rows = [
        (
            local_time(each.run.scheduled_for, place),
            outcome_badge(each),
            state_label(each.cause.label),
            made_link(site, each),
            latency_words(each),
            missed_words(each),
        )
        for each in detail.runs[:SHOWN_RUNS]
    ]
    more: SafeString | str = ""
    if request.user.has_perm("django_pgbroker.view_schedulerun"):
        more = list_link(site, ScheduleRun, _("View all occurrences"), schedule=detail.overview.pk)
    head = (_("Due"), _("Outcome"), _("Cause"), _("Job or run group"), _("Delay"), _("Missed"))
    return Section(_("Recent occurrences"), table=Table(head, rows), remark=more)


def _unreadable(schedule: Any) -> Section:
    words = _("This schedule does not run because its definition is no longer valid.")
    try:
        read_schedule(schedule.definition)
    except InvalidSchedule as error:
        words = f"{words} {error}"
    return Section(_("Definition"), remark=words, text=pretty_json(schedule.definition), tone="red")


def _is_made(run: RunOverview) -> bool:
    return run.run.job_id is not None or run.run.run_group_id is not None


def _write_short(arguments: Any) -> str:
    return pretty_json(dict(arguments)) if arguments else NOTHING
