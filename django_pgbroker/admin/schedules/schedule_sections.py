"""The page of one schedule: how it stands, what runs and when, what came of it, what was done to it."""

from collections.abc import Iterable
from datetime import UTC, datetime, tzinfo
from typing import Any
from zoneinfo import ZoneInfo

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import capfirst

from django_pgbroker.admin.audit_sections import audit_sections
from django_pgbroker.admin.display import NOTHING, badge, breakable, exact_moment, link, list_link, moment, pretty_json
from django_pgbroker.admin.schedules.schedule_strip import draw_strip
from django_pgbroker.admin.section import Section, Table
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.group_template import GroupTemplate
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.domain.schedules.schedule_filter import ScheduleStanding
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_schedule
from django_pgbroker.domain.schedules.schedule_words import describe_owner, describe_target
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, find_zone
from django_pgbroker.models import Job, RunGroup, ScheduleRun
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
        return link(site, Job, run.run.job_id, f"job {run.run.job_id}")
    if run is not None and run.run.run_group_id is not None:
        return link(site, RunGroup, run.run.run_group_id, f"run group {run.run.run_group_id}")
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
    remark = "" if preview.to_come else "It would never run: nothing is due after now."
    table = _list_instants(preview.to_come, now) if preview.to_come else None
    sections = [
        Section("In words", [("When", preview.words), ("Runs", describe_target(spec)), *_policies(preview)]),
        Section("Next", table=table, remark=remark),
    ]
    if preview.past:
        sections.append(Section("It would have been due", table=_list_instants(preview.past[::-1], now)))
    return sections


def _notices(overview: ScheduleOverview) -> list[Section]:
    """What is to be known before all else."""
    schedule, standing = overview.schedule, overview.standing
    notices = []
    if schedule.removed_at is not None:
        facts = [("Since", exact_moment(schedule.removed_at, schedule.read_at))]
        words = (
            f"The {describe_owner(schedule.owner)} does not declare it any more: it makes nothing. It may be deleted."
        )
        notices.append(Section("Removed from the code", facts, remark=words, tone="amber"))
    if not schedule.is_enabled:
        facts = [
            ("Since", exact_moment(schedule.disabled_at, schedule.read_at)),
            ("By", schedule.disabled_by or NOTHING),
            ("Reason", schedule.disabled_reason or NOTHING),
        ]
        notices.append(Section("Disabled", facts, tone="amber"))
    if standing is ScheduleStanding.FAILING:
        facts = [
            ("Failed in a row", f"{schedule.failures:,}"),
            ("Last", exact_moment(schedule.failed_at, schedule.read_at)),
            ("Tried again", exact_moment(schedule.wake_at, schedule.read_at)),
        ]
        notices.append(Section("Failing", facts, text=schedule.failure or "", is_prose=True, tone="red"))
    if standing is ScheduleStanding.LATE:
        since = describe_seconds(overview.lateness.total_seconds())
        words = (
            f"Due for {since}, and nobody has made it. Is a scheduler there? pgbroker_scheduler, or a worker without "
            "--no-maintenance, makes what is due."
        )
        notices.append(Section("Late", remark=words, tone="amber"))
    return notices


def _standing(overview: ScheduleOverview) -> Section:
    schedule = overview.schedule
    late = schedule.last_lateness
    facts = [
        ("State", standing_badge(overview.standing)),
        ("Next", exact_moment(schedule.next_run_at, schedule.read_at) if is_active(schedule) else NOTHING),
        ("Last made", exact_moment(schedule.last_run_at, schedule.read_at)),
        ("Made so late", NOTHING if late is None else describe_seconds(late.total_seconds())),
        ("Owner", f"{describe_owner(schedule.owner)}: edit it there" if schedule.owner else "people"),
        ("Tenant", schedule.tenant.name),
        ("Created by", schedule.created_by or NOTHING),
        ("Created", exact_moment(schedule.created_at, schedule.read_at)),
        ("Made", f"{schedule.made_count:,}"),
        ("Missed", f"{schedule.missed_count:,}"),
        ("Skipped", f"{schedule.skipped_count:,}"),
        ("Failures to make it", f"{schedule.failed_count:,}"),
        ("Conflicts", f"{schedule.conflict_count:,}"),
    ]
    return Section("Schedule", facts)


def _when(spec: ScheduleSpec, preview: SchedulePreview) -> Section:
    facts: list[tuple[str, Any]] = [("When", preview.words)]
    if spec.recurrence.cron is not None:
        facts.append(("Expression", format_html("<code>{}</code>", spec.recurrence.cron)))
    return Section("When", [*facts, ("Time zone", spec.recurrence.zone), *_policies(preview)])


def _policies(preview: SchedulePreview) -> list[tuple[str, Any]]:
    return [(capfirst(name), words) for name, words in preview.policies]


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
        return Section("Runs a group", table=Table(("Job", "Job type", "Waits for", "Arguments"), rows))
    plan = spec.target
    spans = (("Time-out", plan.timeout), ("Start within", plan.expires), ("Finish within", plan.deadline))
    options = (("Queue", plan.queue), ("Priority", plan.priority), ("Attempts at most", plan.max_attempts))
    facts: list[tuple[str, Any]] = [("Job type", breakable(plan.job))]
    facts += [(label, value) for label, value in options if value is not None]
    facts += [(label, describe_seconds(value)) for label, value in spans if value is not None]
    return Section("Runs", facts, text=pretty_json(dict(plan.arguments)) if plan.arguments else None)


def _next(schedule: Any, preview: SchedulePreview) -> Section:
    if not preview.to_come:
        return Section("Next", remark="None any more.")
    remark = "" if is_active(schedule) else "None of them runs as it is: this is what it would do from now on."
    return Section("Next", table=_list_instants(preview.to_come, schedule.read_at), remark=remark)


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
    head = (table.headings[0], "Outcome", "Made", *table.headings[1:])
    return [Section("Previous", table=Table(head, filled))]


def _write_local(local: datetime) -> SafeString:
    return format_html('{} <span class="pgb-quiet">{}</span>', f"{local:%a} {_write_wall(local)}", f"{local:%:z}")


def _write_wall(when: datetime) -> str:
    return f"{when:%Y-%m-%d %H:%M}" if when.second == when.microsecond == 0 else f"{when:%Y-%m-%d %H:%M:%S}"


def _list_instants(instants: Iterable[Occurrence], now: datetime) -> Table:
    shown = list(instants)
    columns: dict[str, list[Any]] = {
        "Local time": [_write_local(each.local) for each in shown],
        "From now": [moment(each.instant, now) for each in shown],
    }
    if any(each.local.tzinfo != find_zone(UTC_NAME) for each in shown):
        columns["UTC"] = [wall_time(each.instant) for each in shown]
    if any(each.note for each in shown):
        columns["The clock"] = [
            format_html('<span class="pgb-clock-note">{}</span>', each.note) if each.note else "" for each in shown
        ]
    return Table(tuple(columns), list(zip(*columns.values(), strict=True)))


def _calendar(detail: ScheduleDetail, zone: str) -> list[Section]:
    if not detail.runs:
        return []
    schedule = detail.overview.schedule
    strip = read_heat_strip(schedule.pk, zone, schedule.read_at)
    cut = f"The latest {MOST_IN_STRIP:,} occurrences alone are counted. " if strip.is_cut else ""
    remark = f"{cut}A column is a week, Monday on top, by the clock of {zone}."
    return [Section("Last weeks", drawing=draw_strip(strip), remark=remark)] if strip.days else []


def _history(site: AdminSite, request: HttpRequest, detail: ScheduleDetail, zone: str) -> Section:
    if not detail.runs:
        return Section("Last occurrences", remark="None so far.")
    place = find_zone(zone)
    rows = [
        (
            local_time(each.run.scheduled_for, place),
            outcome_badge(each),
            each.cause.label,
            made_link(site, each),
            latency_words(each),
            missed_words(each),
        )
        for each in detail.runs[:SHOWN_RUNS]
    ]
    more: SafeString | str = ""
    if request.user.has_perm("django_pgbroker.view_schedulerun"):
        more = format_html(
            "See {}.", list_link(site, ScheduleRun, "all of its occurrences", schedule=detail.overview.pk)
        )
    head = ("Due", "Outcome", "Why", "Made", "So late", "Missed")
    return Section("Last occurrences", table=Table(head, rows), remark=more)


def _unreadable(schedule: Any) -> Section:
    words = "This definition cannot be read any more, so nothing is made of it."
    try:
        read_schedule(schedule.definition)
    except InvalidSchedule as error:
        words = f"{words} {error}"
    return Section("Definition", remark=words, text=pretty_json(schedule.definition), tone="red")


def _is_made(run: RunOverview) -> bool:
    return run.run.job_id is not None or run.run.run_group_id is not None


def _write_short(arguments: Any) -> str:
    return pretty_json(dict(arguments)) if arguments else NOTHING
