"""What came of a verb, as messages. Called when a verb has been carried out."""

from typing import Any, NamedTuple

from django.contrib import messages
from django.contrib.admin import ModelAdmin
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.choice import describe_more
from django_pgbroker.admin.display import link
from django_pgbroker.admin.text import format_count, job_label, run_group_label
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb, find_verb
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queues import QueueChange
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle


class SelectionReport(NamedTuple):
    """What came of a verb on schedules that were chosen, each by itself.

    Args:
        changed: how many were changed.
        same: how many were so already.
        refusals: why others were not, each in one sentence.
    """

    changed: int
    same: int
    refusals: tuple[str, ...]


#: More refusals are only counted.
_NAMED_REFUSALS = 5


def tell_outcome(screen: "ModelAdmin[Any]", request: HttpRequest, verb: Verb, phrase: str, result: Any) -> None:
    """Say what an operation answered.

    Args:
        screen: whose list or page comes next.
        request: to which the messages belong.
        verb: what was done.
        phrase: to what, in words.
        result: a report; or, of queues and workers, what or whether anything changed.
    """
    if isinstance(result, VerbReport):
        _tell_report(screen, request, result)
    elif isinstance(result, QueueChange):
        _tell_queue_change(screen, request, phrase, result)
    elif isinstance(result, SelectionReport):
        _tell_selection(screen, request, verb, result)
    elif isinstance(result, JobHandle | RunGroupHandle):
        _tell_made(screen, request, phrase, result)
    elif result:
        screen.message_user(request, _describe_done(capfirst(phrase), verb), messages.SUCCESS)
    else:
        words = _("%(target)s is already in the requested state. Nothing was changed.") % {"target": capfirst(phrase)}
        screen.message_user(request, words, messages.WARNING)


def _describe_done(target: str, verb: Verb) -> SafeString:
    # Translators: {target} is one object, such as "Job 7". {done} is the result of the action, such as "cancelled".
    return format_html(_("{target} was {done}."), target=target, done=_(verb.done))


def _tell_report(screen: "ModelAdmin[Any]", request: HttpRequest, report: VerbReport) -> None:
    verb = find_verb(report.verb)
    words: str
    if report.background_job_id is not None:
        job = link(screen.admin_site, Job, report.background_job_id, job_label(report.background_job_id))
        words = format_html(_("The action will run in the background. See {job} for its progress."), job=job)
        screen.message_user(request, words, messages.SUCCESS)
        if report.obstacle:
            words = _("The background job cannot start yet: %(reason)s.") % {"reason": report.obstacle}
            screen.message_user(request, words, messages.WARNING)
        return
    if report.changed == 1 and not report.requested and report.ids:
        job = link(screen.admin_site, Job, report.ids[0], capfirst(job_label(report.ids[0])))
        screen.message_user(request, _describe_done(job, verb), messages.SUCCESS)
    elif ended := report.changed - report.requested:
        # Translators: %(done)s is the result of the action, such as "cancelled".
        words = ngettext("%(count)s job was %(done)s.", "%(count)s jobs were %(done)s.", ended)
        screen.message_user(request, words % {"count": format_count(ended), "done": _(verb.done)}, messages.SUCCESS)
    if report.requested:
        words = ngettext(
            "%(count)s running job was asked to stop.", "%(count)s running jobs were asked to stop.", report.requested
        )
        screen.message_user(request, words % {"count": format_count(report.requested)}, messages.SUCCESS)
    if report.refused:
        screen.message_user(request, _describe_refusals(report), messages.WARNING)
    if not (report.changed or report.refused):
        screen.message_user(request, _("No jobs matched. Nothing was changed."), messages.WARNING)


def _tell_made(screen: "ModelAdmin[Any]", request: HttpRequest, phrase: str, made: JobHandle | RunGroupHandle) -> None:
    is_job = isinstance(made, JobHandle)
    label = job_label(made.id) if is_job else run_group_label(made.id)
    named = link(screen.admin_site, Job if is_job else RunGroup, made.id, label)
    # Translators: For example, "Schedule nightly created job 7."
    words = format_html(_("{schedule} created {target}."), schedule=capfirst(phrase), target=named)
    screen.message_user(request, words, messages.SUCCESS)


def _tell_selection(screen: "ModelAdmin[Any]", request: HttpRequest, verb: Verb, report: SelectionReport) -> None:
    if report.changed:
        # Translators: %(done)s is the result of the action, such as "disabled".
        words = ngettext("%(count)s schedule was %(done)s.", "%(count)s schedules were %(done)s.", report.changed)
        words %= {"count": format_count(report.changed), "done": _(verb.done)}
        screen.message_user(request, words, messages.SUCCESS)
    if report.same:
        words = ngettext(
            "%(count)s schedule was already in the requested state.",
            "%(count)s schedules were already in the requested state.",
            report.same,
        )
        screen.message_user(request, words % {"count": format_count(report.same)}, messages.WARNING)
    if refused := len(report.refusals):
        reasons = [each.removesuffix(".") for each in report.refusals[:_NAMED_REFUSALS]]
        words = ngettext(
            "%(count)s schedule was not changed (%(reasons)s).",
            "%(count)s schedules were not changed (%(reasons)s).",
            refused,
        )
        words %= {"count": format_count(refused), "reasons": _join_reasons(reasons, refused)}
        screen.message_user(request, words, messages.WARNING)


def _tell_queue_change(screen: "ModelAdmin[Any]", request: HttpRequest, phrase: str, change: QueueChange) -> None:
    if change.is_changed:
        words = ngettext(
            "The settings of %(target)s were changed. %(count)s job was reordered.",
            "The settings of %(target)s were changed. %(count)s jobs were reordered.",
            change.reordered,
        )
    else:
        words = ngettext(
            "The settings of %(target)s are unchanged. %(count)s job was reordered.",
            "The settings of %(target)s are unchanged. %(count)s jobs were reordered.",
            change.reordered,
        )
    screen.message_user(request, words % {"target": phrase, "count": format_count(change.reordered)}, messages.SUCCESS)
    if not change.is_complete:
        words = _("Some jobs may not have been reordered. Save the same value again later to reorder them.")
        screen.message_user(request, words, messages.WARNING)


def _describe_refusals(report: VerbReport) -> str:
    reasons = [f"{each.job_id}: {each.why}" for each in report.refusals[:_NAMED_REFUSALS]]
    words = ngettext(
        "%(count)s job was not changed (%(reasons)s).", "%(count)s jobs were not changed (%(reasons)s).", report.refused
    )
    return words % {"count": format_count(report.refused), "reasons": _join_reasons(reasons, report.refused)}


def _join_reasons(reasons: list[str], total: int) -> str:
    more = total - _NAMED_REFUSALS
    return "; ".join([*reasons, describe_more(more)] if more > 0 else reasons)
