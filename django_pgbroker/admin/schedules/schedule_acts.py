"""What operators do to schedules, as their screen offers it."""

from collections.abc import Callable
from typing import Any

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.admin.outcome import SelectionReport
from django_pgbroker.domain import verbs
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.operations.schedules import schedule_runs
from django_pgbroker.operations.schedules import schedule_verbs as schedules


def _each(operation: Callable[..., Any]) -> Callable[..., Any]:
    """The operation on one schedule, or on each of several: what refuses one stops no other."""

    def carry_out(target: int | list[int], **asking: Any) -> Any:
        if isinstance(target, int):
            return operation(target, **asking)
        changed, same, refusals = 0, 0, []
        for schedule_id in target:
            try:
                is_changed = operation(schedule_id, **asking)
            except PgbrokerError as error:
                refusals.append(f"#{schedule_id}: {error}")
            else:
                changed, same = changed + bool(is_changed), same + (not is_changed)
        return SelectionReport(changed, same, tuple(refusals))

    return carry_out


def _delete(schedule_id: int, **asking: Any) -> bool:
    schedules.delete_schedule(schedule_id, **asking)
    return True


ENABLE = Act(
    verbs.ENABLE_SCHEDULE,
    _each(schedules.enable_schedule),
    _("Enable %(target)s"),
    prompt=_("Are you sure you want to enable %(target)s?"),
    condition=lambda schedule: not schedule.is_enabled and schedule.removed_at is None,
    consequence=_("Occurrences that were due while a schedule was disabled are not run."),
    is_bulk=True,
)
DISABLE = Act(
    verbs.DISABLE_SCHEDULE,
    _each(schedules.disable_schedule),
    _("Disable %(target)s"),
    prompt=_("Are you sure you want to disable %(target)s?"),
    condition=lambda schedule: schedule.is_enabled,
    consequence=_("A disabled schedule creates no occurrences. Jobs that it has already created are not affected."),
    is_bulk=True,
)
RUN = Act(
    verbs.RUN_SCHEDULE,
    _each(schedule_runs.run_schedule_now),
    _("Run %(target)s now"),
    prompt=_("Are you sure you want to run %(target)s now?"),
    condition=lambda _: True,
    consequence=_("Each schedule runs once immediately. Its regular run times do not change."),
    is_bulk=True,
)
DELETE = Act(
    verbs.DELETE_SCHEDULE,
    _delete,
    _("Delete %(target)s"),
    prompt=_("Are you sure you want to delete %(target)s?"),
    condition=lambda schedule: schedule.owner is None or schedule.removed_at is not None,
    consequence=_(
        "The schedule is deleted now and its history is removed later. Jobs and run groups that it created are kept."
    ),
    is_destructive=True,
)

#: In the order of the buttons.
ALL = (RUN, ENABLE, DISABLE, DELETE)
