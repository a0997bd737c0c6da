"""The task that notices due jobs that no worker starts, and tasks that may never end."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.base import OnDemandTask, TickResult
from django_pgbroker.operations.problems.descriptions import advise, describe_long_task
from django_pgbroker.operations.queries.long_tasks import list_long_tasks
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import Stall, record_check
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.job_queries import find_job_identity
from django_pgbroker.store.problems import LongJob


class StallMonitor(OnDemandTask):
    """Store what the reports of stalls need, and log each stall and long task once. It runs even if alerts are off."""

    name = "stall_monitor"
    interval_seconds = 20
    is_printed = False

    def __init__(self) -> None:
        self._logged: dict[str, float] = {}
        self._long_tasks: list[LongJob] = []

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        if self.grace.was_outage(seconds_ago=0):
            return TickResult(0)
        new = [each for each in record_check(gateway) if self._logged.get(each.subject) != each.since]
        reports = tuple(_report(gateway, each) for each in new)
        self._logged |= {each.subject: each.since for each in new}
        known, self._long_tasks = set(self._long_tasks), list_long_tasks(gateway)
        reports += tuple(_report_long_task(gateway, each) for each in self._long_tasks if each not in known)
        return TickResult(0, reports=reports)


class QuietStallMonitor(StallMonitor):
    """For a command whose output cron would mail at every run."""

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        record_check(gateway)
        return TickResult(0)


def _report(gateway: Gateway, stall: Stall) -> partial[None]:
    """An error could make a log handler send an email besides the alert."""
    problem = describe_stall(gateway, stall)
    message = f"{problem.describe()} {advise([problem], gateway.alias)}"
    return partial(
        telemetry.warning, "queue.stalled", message, queue=stall.queue, job_type=stall.job_type, first=stall.id
    )


def _report_long_task(gateway: Gateway, task: LongJob) -> partial[None]:
    problem = describe_long_task(task.job_type, task.id)
    message = f"{problem.describe()} {problem.remedy}"
    return partial(telemetry.warning, "task.long", message, about=find_job_identity(gateway, task.id))
