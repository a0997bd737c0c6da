"""Check for jobs that will not run until an operator intervenes."""

from dataclasses import asdict
from graphlib import CycleError, TopologicalSorter
from shlex import quote

from django_pgbroker.domain.formatting import counted, short_class_name
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.models import JobType, Limit, Queue, Worker
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level, report
from django_pgbroker.operations.limits.overview import read_usage
from django_pgbroker.operations.problems.descriptions import (
    SHOWN,
    ProblemKind,
    advise,
    advise_worker,
    describe_interrupted_job,
    describe_waiting_queue,
    summarize,
)
from django_pgbroker.operations.problems.detection import (
    describe_new_dead_letters,
    describe_quarantine,
    encode_unserved_queue,
    find_quarantined_types,
    list_new_dead_letters,
)
from django_pgbroker.operations.queries.status import read_status
from django_pgbroker.operations.stalls.descriptions import describe_stall
from django_pgbroker.operations.stalls.detection import list_stalls
from django_pgbroker.store.doctor import MAX_SESSIONS, find_held_dependents, find_quarantined_jobs, find_sequence_waits
from django_pgbroker.store.live_workers import list_live_workers
from django_pgbroker.store.problems import find_interrupted_jobs, find_unserved_queues

#: The maximum number of jobs to count.
_MAX_JOBS = 10_000

#: The maximum number of errors that a finding lists.
_MAX_LISTED = 100

_ON_PURPOSE = "Their workers are draining or have paused them, as `manage.py pgbroker_workers list` shows. "

#: The dashboard's problems that another check reports.
_CHECKED_ELSEWHERE = frozenset(
    {
        ProblemKind.NO_WORKER,
        ProblemKind.UNKNOWN_TYPE,
        ProblemKind.STALLED_JOBS,
        ProblemKind.QUARANTINED_TYPE,
        ProblemKind.LATE_SCHEDULE,
    }
)


def check_held_jobs(context: CheckContext, limit: int = _MAX_JOBS) -> Finding:
    """Check for jobs that are held by a failed dependency."""
    held, has_more = find_held_dependents(context.gateway, limit)
    figures = {"held": len(held), "jobs": list(held)[:MAX_SESSIONS], "has_more": has_more}
    if held:
        first = min(held)
        return Finding(
            Level.WARNING,
            f"{'At least ' if has_more else ''}{counted(len(held), 'job is', 'jobs are')} held by a failed "
            f"dependency. The first is job {first}: {held[first]}.",
            f"To find the dependency to retry, run `manage.py pgbroker_jobs show {first}`. You can also cancel the "
            f"job, or run it anyway with `manage.py pgbroker_jobs release {first}`.",
            figures,
        )
    if has_more:
        return Finding(
            Level.INCOMPLETE,
            f"Checked only the first {counted(limit, 'held job')} and found none still held.",
            "Search the log for job.held, and run `manage.py pgbroker_jobs list --state blocked`.",
            figures,
        )
    return Finding(Level.OK, "No jobs are held by a failed dependency.", figures=figures)


def check_interrupted_jobs(context: CheckContext) -> Finding:
    found = find_interrupted_jobs(context.gateway)
    figures = {"job_types": [each[0] for each in found], "jobs": [each[1] for each in found]}
    if not found:
        return Finding(Level.OK, "Worker shutdowns don't keep interrupting any job.", figures=figures)
    return report(Level.WARNING, [describe_interrupted_job(*each[:3]) for each in found], context, figures)


def check_deadlocks(context: CheckContext) -> Finding:
    """Check whether a job depends on a job that is behind it in a sequence, directly or through others."""
    try:
        TopologicalSorter(find_sequence_waits(context.gateway, _MAX_JOBS)).prepare()
    except CycleError as error:
        cycle = error.args[1][:0:-1]  # Each waits for the next, and the last for the first.
        first = min(each for each in cycle if each > 0)
        cycle = cycle[cycle.index(first) :] + cycle[: cycle.index(first)]
        names = [f"job {each}" if each > 0 else f"run group {-each}" for each in cycle[1:MAX_SESSIONS]]
        return Finding(
            Level.ALARM,
            f"A sequence key and a dependency have deadlocked job {first}. It waits for itself through "
            f"{', '.join(names)}{' and others' if len(cycle) > MAX_SESSIONS else ''}.",
            f"Cancel one of these jobs, or run job {first} now with `manage.py pgbroker_jobs release {first}`. Don't "
            "make a job depend on a later job of its own sequence, or on a run group that has one.",
            {"jobs": [each for each in cycle if each > 0][:MAX_SESSIONS]},
        )
    return Finding(Level.OK, "No jobs are deadlocked by a sequence key.", figures={"jobs": []})


def check_quarantine(context: CheckContext) -> Finding:
    """Check for quarantined job types and jobs."""
    types = list(find_quarantined_types(JobType.objects.using(context.database)))
    jobs = find_quarantined_jobs(context.gateway, _MAX_JOBS)
    has_more = len(jobs) >= _MAX_JOBS
    figures = {
        "job_types": [each.name for each in types],
        "quarantined": len(jobs),
        "jobs": jobs[:MAX_SESSIONS],
        "has_more": has_more,
    }
    if not (types or jobs):
        return Finding(Level.OK, "No jobs or job types are quarantined.", figures=figures)
    sentences, remedies = [], []
    if problems := [describe_quarantine(each) for each in types]:
        sentences.append(summarize(problems))
        remedies.append(advise(problems[:SHOWN], context.database))
    if jobs:
        sentences.append(
            f"{'At least ' if has_more else ''}{counted(len(jobs), 'job is', 'jobs are')} quarantined for crashing "
            f"workers or for a quarantined error (first: job {jobs[0]})."
        )
        remedies.append(
            f"To see the cause, run `manage.py pgbroker_jobs show {jobs[0]}`. Then cancel the job, or fix the cause "
            f"and run `manage.py pgbroker_jobs release {jobs[0]}`."
        )
    return Finding(Level.WARNING, " ".join(sentences), " ".join(remedies), figures)


def check_limits(context: CheckContext) -> Finding:
    """Check whether jobs are waiting for a concurrency limit of 0."""
    busy_queues = set(Queue.objects.using(context.database).filter(pending_count__gt=0).values_list("pk", flat=True))
    names = [
        each.limit.name
        for each in read_usage(Limit.objects.using(context.database).filter(maximum=0), using=context.database)
        if each.parked.number or (each.scope is LimitScope.QUEUE and each.limit.target_id in busy_queues)
    ]
    figures = {"limits": names}
    if not names:
        return Finding(Level.OK, "No jobs are waiting for a concurrency limit of 0.", figures=figures)
    return Finding(
        Level.WARNING,
        f"Jobs are waiting for {counted(len(names), 'concurrency limit')} of 0 (first: {names[0]}).",
        f"To let them start, run `manage.py pgbroker_limits reset {quote(names[0])} --kind concurrency`.",
        figures,
    )


def check_unserved_queues(context: CheckContext) -> Finding:
    queues = find_unserved_queues(open_caller_gateway(context.database))
    figures = {"queues": [encode_unserved_queue(each) for each in queues]}
    if not queues:
        return Finding(Level.OK, "No due jobs are in a queue without a worker.", figures=figures)
    workers = list_live_workers(context.gateway)
    held = {name for worker in workers for name in worker.held_queues}
    paused_on = {queue.name: [each.id for each in workers if queue.name in each.paused_queues] for queue in queues}
    problems = [describe_waiting_queue(each, paused_on[each.name]) for each in queues]
    steps = [advise([each], context.database) for each in problems[:SHOWN] if each.kind is ProblemKind.PAUSED_QUEUE]
    if without_worker := [name for name, ids in paused_on.items() if not ids]:
        steps.append(f"{advise_worker(without_worker, context.database)}.")
    is_on_purpose = all(each.name in held for each in queues)
    return Finding(
        Level.NOTICE if is_on_purpose else Level.WARNING,
        summarize(problems),
        (_ON_PURPOSE if is_on_purpose else "") + " ".join(steps),
        figures,
    )


def check_stalled_jobs(context: CheckContext) -> Finding:
    stalls = list_stalls(context.gateway)
    figures = {"stalls": [each._asdict() for each in stalls[:_MAX_LISTED]]}
    if not stalls:
        return Finding(Level.OK, "No due jobs were found waiting for a worker that has room.", figures=figures)
    problems = [describe_stall(context.gateway, each) for each in stalls[:_MAX_LISTED]]
    return report(Level.WARNING, problems, context, figures)


def check_problems(context: CheckContext) -> Finding:
    found = [each for each in read_status(context.database).problems if each.kind not in _CHECKED_ELSEWHERE]
    found = [each for each in found if each.sentence.model is not Worker]  # See check_unserved_queues().
    figures = {"problems": [each.as_json(context.database) for each in found]}
    if not found:
        return Finding(
            Level.OK, "No failing or overdue jobs, paused or slow queues, or open breakers.", figures=figures
        )
    return Finding(Level.NOTICE, summarize(found, len(found)), advise(found, context.database), figures)


def check_dead_letters(context: CheckContext) -> Finding:
    found = list_new_dead_letters(context.database)
    figures = {"count": sum(each.count for each in found), "errors": [asdict(each) for each in found[:_MAX_LISTED]]}
    if not found:
        return Finding(Level.OK, "No dead letters in the last 24 hours, apart from any muted errors.", figures=figures)
    first = found[0]
    show = f"pgbroker_errors show {first.fingerprint}" if first.fingerprint else "pgbroker_jobs list --state dead"
    return Finding(
        Level.NOTICE,
        f"{describe_new_dead_letters(found)}, including {first.count:,} of {first.job_type}"
        + (f" with {short_class_name(first.error_class)}." if first.error_class else "."),
        f"Run `manage.py {show}`. Fix the cause and redrive the jobs, or discard them.",
        figures,
    )
