"""Examine what waits for a person, and goes on by no other means. Listed in ``examination``."""

from django_pgbroker.operations.doctor.finding import Finding, Level, Subject
from django_pgbroker.store.doctor import HEAD, find_held_dependants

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
