"""Check for queues without a worker and for new dead letters."""

from dataclasses import asdict

from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.operations.queries.problems import (
    advise_worker,
    describe_new_dead_letters,
    list_new_dead_letters,
    list_unserved_queues,
)

#: The maximum number of errors that a finding lists.
_MAX_LISTED = 100


def check_unserved_queues(context: CheckContext) -> Finding:
    queues = list_unserved_queues(context.database)
    figures = {"queues": [asdict(each) for each in queues]}
    if not queues:
        return Finding(Level.OK, "No due jobs are in a queue without a worker.", figures=figures)
    return Finding(
        Level.WARNING,
        f"{counted(len(queues), 'queue has', 'queues have')} due jobs and no worker: "
        f"{', '.join(each.name for each in queues)}.",
        advise_worker(queues),
        figures,
    )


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
        + (f" with {first.error_class}." if first.error_class else "."),
        f"Run `manage.py {show}`. Fix the cause and redrive the jobs, or discard them.",
        figures,
    )
