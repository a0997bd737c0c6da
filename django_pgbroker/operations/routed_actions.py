"""Apply an action to jobs by ID, in whichever databases they are."""

from collections import defaultdict
from collections.abc import Callable

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.actions import CANCEL_JOB
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.operations.databases import alias_for_id, open_caller_gateway
from django_pgbroker.operations.forwarded_jobs import find_forwarding_job
from django_pgbroker.operations.pipeline.run import store_as_tenants
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.lookup import find_job_summaries

type Perform = Callable[[CallerGateway, list[int]], VerbReport]


def perform_by_id(action: Action, ids: list[int], using: str | None, perform: Perform) -> VerbReport:
    """Call ``perform`` for each database. A completed forwarding job stands for the job that it created."""
    settings = get_settings()
    if not settings.has_several_databases:
        return perform(open_caller_gateway(using or settings.database), ids)
    given, forwarded = defaultdict(set), defaultdict(list)
    for job_id in ids:
        given[alias_for_id(job_id, using)].add(job_id)
    report = VerbReport(action.name)
    for alias, local in given.items():
        gateway = open_caller_gateway(alias)
        for job in find_job_summaries(gateway, local):
            if not forwarding_target(job.job_type):
                continue
            if job.state is JobState.COMPLETED:
                if (forwarding := find_forwarding_job(gateway, job.id)) and (real_id := forwarding.find_real_id()):
                    forwarded[forwarding.target].append(real_id)
                    local.remove(job.id)
            elif action == CANCEL_JOB:
                report += _cancel_in_transit(gateway, job.id, perform)
                local.remove(job.id)
        if local:
            report += perform(gateway, sorted(local))
    for alias, real_ids in forwarded.items():
        report += perform_by_id(action, real_ids, alias, perform)
    return report


def _cancel_in_transit(gateway: CallerGateway, job_id: int, cancel: Perform) -> VerbReport:
    """Cancel a forwarding job, and the real job if a worker has created it or still could."""
    report = cancel(gateway, [job_id])
    forwarding = find_forwarding_job(gateway, job_id)
    if forwarding is None or not forwarding.history.runs:
        return report
    target = open_caller_gateway(forwarding.target)
    with target.all_or_nothing(read_committed=True):
        real_id = forwarding.find_real_id()
        if real_id is None and not report.refusals:
            # Take the delivery key with a job that is cancelled before any worker can see it.
            job = forwarding.unwrap()
            [real_id] = store_as_tenants([job._replace(keys=job.keys[:1], ignores_quotas=True)]).ids
        return report if real_id is None else cancel(target, [real_id])
