"""Describe a stall in the same words for the problem list, the doctor, the log and the alert."""

from collections.abc import Iterator

from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.models import Job
from django_pgbroker.operations.problems.descriptions import Link, Problem, ProblemKind
from django_pgbroker.operations.queries.wait_causes import WaitCause
from django_pgbroker.operations.queries.wait_explanations import describe_cause, find_next_step
from django_pgbroker.operations.stalls.detection import Stall
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.stalls import MAX_FOLLOWERS, describe_followers


def describe_stall(gateway: Gateway | CallerGateway, stall: Stall) -> Problem:
    causes = [WaitCause(each) for each in stall.causes if each in WaitCause]
    values = stall._asdict() | {"duration": describe_seconds(stall.wait_seconds)}
    facts = [_("Stalled for %(duration)s. The first job is %(id)s.") % values]
    facts += [describe_cause(each) for each in causes] or [
        _("The cause is unknown. Check the workers' logs and code, and look for a transaction that locks the job.")
    ]
    if followers := ", ".join(_list_followers(gateway, stall)):
        facts.append(_("Behind it: %(followers)s.") % {"followers": followers})
    steps = filter(None, (find_next_step(each, stall.queue) for each in causes))
    sentence = Link(_("No worker starts %(job_type)s in the queue %(queue)s") % values, Job, stall.id)
    return Problem(ProblemKind.STALLED_JOBS, sentence, next(steps, f"pgbroker_jobs show {stall.id}"), [" ".join(facts)])


def _list_followers(gateway: Gateway | CallerGateway, stall: Stall) -> Iterator[str]:
    found = describe_followers(gateway, stall.id)
    if (count := stall.jobs - 1) > found.in_sequence:
        yield ngettext("at least %s more job of this type", "at least %s more jobs of this type", count) % f"{count:,}"
    if count := found.in_sequence:
        yield ngettext("%s job in its sequence", "%s jobs in its sequence", count) % _format(count)
    if count := found.dependents:
        yield ngettext("%s job that depends on it", "%s jobs that depend on it", count) % _format(count)
    if found.run_group_id:
        yield _("the run group %s") % found.run_group_id
    if found.schedule:
        yield _("the schedule %s") % found.schedule
    if registry.find_deduplication(stall.job_type):
        yield _("any duplicates that are enqueued")


def _format(count: int) -> str:
    return f"{count:,}+" if count >= MAX_FOLLOWERS else f"{count:,}"
