"""The result of a sync. It is separate so that ``migrate`` loads the scheduler only for a project with schedules."""

from dataclasses import dataclass, field


@dataclass
class SyncReport:
    """The result of `sync_schedules()`, as lists of schedule names.

    Attributes:
        created: New schedules.
        changed: Schedules whose definition changed.
        removed: Schedules that are no longer declared in code. They stop running but keep their history.
        restored: Removed schedules that are declared again. They resume from now.
        unchanged: Schedules that were already up to date.
        held: Schedules skipped because another transaction is changing or creating them. The next sync tries again.
        refused: Schedules that could not be synced, as a dict that maps each name to the reason.
    """

    created: list[str] = field(default_factory=list)
    changed: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    restored: list[str] = field(default_factory=list)
    unchanged: list[str] = field(default_factory=list)
    held: list[str] = field(default_factory=list)
    refused: dict[str, str] = field(default_factory=dict)


def describe_sync(report: SyncReport) -> list[str]:
    """Return a line for each kind of change, and for each schedule that was skipped."""
    changes = {outcome: getattr(report, outcome) for outcome in ("created", "changed", "removed", "restored")}
    skipped = dict.fromkeys(report.held, "Another transaction is changing or creating it.") | report.refused
    lines = [f"Schedules {outcome}: {', '.join(names)}" for outcome, names in changes.items() if names]
    lines += [f"Schedule {name!r} was not synced. {reason}" for name, reason in skipped.items()]
    if skipped:
        lines.append("After you fix the cause, run `manage.py pgbroker_schedules sync`.")
    return lines
