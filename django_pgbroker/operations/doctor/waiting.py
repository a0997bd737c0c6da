"""Examine what waits for a person, and goes on by no other means. Listed in ``examination``."""

from shlex import quote

from django_pgbroker.models import JobType
from django_pgbroker.operations.doctor.finding import Finding, Level, Subject
from django_pgbroker.store.doctor import HEAD, find_held_dependants, find_quarantined_jobs

#: So many jobs are counted.
_MOST = 10_000


def examine_held_jobs(subject: Subject, most: int = _MOST) -> Finding:
    """Whether failed dependencies hold jobs; no more than ``most`` are looked at."""
    held, has_more = find_held_dependants(subject.gateway, most)
    figures = {"held": len(held), "jobs": list(held)[:HEAD], "has_more": has_more}
    if held:
        first = min(held)
        return Finding(
            Level.WARNING,
            f"Jobs held until somebody decides: {len(held):,}{' or more' if has_more else ''}. "
            f"The first is job {first}: {held[first]}.",
            f"See what to retry: manage.py pgbroker_jobs show {first}. "
            f"Or cancel it, or let it go on without: manage.py pgbroker_jobs release {first}.",
            figures,
        )
    if has_more:
        return Finding(
            Level.UNSEEN,
            f"The first {most:,} jobs that were held have ended since; later ones were not looked at.",
            "Look for job.held in the log, and at manage.py pgbroker_jobs list --state blocked.",
            figures,
        )
    return Finding(Level.OK, "No failed dependency holds a job.", figures=figures)


def examine_quarantine(subject: Subject) -> Finding:
    """Whether job types or single jobs are in quarantine."""
    quarantined = JobType.objects.using(subject.database).filter(quarantined_at__isnull=False)
    types = sorted(quarantined.values_list("name", flat=True))
    jobs = find_quarantined_jobs(subject.gateway, _MOST)
    has_more = len(jobs) >= _MOST
    figures = {"job_types": types, "quarantined": len(jobs), "jobs": jobs[:HEAD], "has_more": has_more}
    if not (types or jobs):
        return Finding(Level.OK, "No job and no job type is in quarantine.", figures=figures)
    said, remedies = [], []
    if types:
        said.append(f"Job types in quarantine: {len(types):,}, the first {types[0]}.")
        remedies.append(f"When the type is mended: manage.py pgbroker_types release {quote(types[0])}.")
    if jobs:
        said.append(
            "Jobs in quarantine for the deaths of their workers or for their error: "
            f"{len(jobs):,}{' or more' if has_more else ''}, the first job {jobs[0]}."
        )
        remedies.append(
            f"See why: manage.py pgbroker_jobs show {jobs[0]}. "
            f"Cancel it, or when it is mended: manage.py pgbroker_jobs release {jobs[0]}."
        )
    return Finding(Level.WARNING, " ".join(said), " ".join(remedies), figures)
