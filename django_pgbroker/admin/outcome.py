"""What came of a verb, as messages. Called when a verb has been carried out."""

from typing import Any, NamedTuple

from django.contrib import messages
from django.contrib.admin import ModelAdmin
from django.http import HttpRequest
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from django_pgbroker.admin.choice import count_words
from django_pgbroker.admin.display import link
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.domain.verbs import Verb, find_verb
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queues import QueueChange
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle


class SelectionReport(NamedTuple):
    """What came of a verb on rows that were chosen, each by itself.

    Args:
        kind: what one of them is called.
        changed: how many were changed.
        same: how many were so already.
        refusals: why others were not, each in one sentence.
    """

    kind: str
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
        screen.message_user(request, f"{_capitalised(phrase)}: {verb.done}.", messages.SUCCESS)
    else:
        screen.message_user(request, f"{_capitalised(phrase)} is so already; nothing changed.", messages.WARNING)


def _tell_report(screen: "ModelAdmin[Any]", request: HttpRequest, report: VerbReport) -> None:
    verb = find_verb(report.verb)
    if report.background_job_id is not None:
        job = link(screen.admin_site, Job, report.background_job_id, f"Job {report.background_job_id}")
        words = format_html("{} of the broker does this in the background, and shows how far it is.", job)
        screen.message_user(request, words, messages.SUCCESS)
        if report.obstacle:
            screen.message_user(request, f"It waits: {report.obstacle}.", messages.WARNING)
        return
    if report.changed == 1 and not report.requested and report.ids:
        job = link(screen.admin_site, Job, report.ids[0], f"Job {report.ids[0]}")
        screen.message_user(request, format_html("{} {}.", job, verb.done), messages.SUCCESS)
    elif ended := report.changed - report.requested:
        screen.message_user(request, f"{count_words(ended, 'job')} {verb.done}.", messages.SUCCESS)
    if report.requested:
        running = f"{count_words(report.requested, 'running job')} asked to end."
        screen.message_user(request, running, messages.SUCCESS)
    if report.refused:
        screen.message_user(request, _describe_refusals(report), messages.WARNING)
    if not (report.changed or report.refused):
        screen.message_user(request, "No job matched; nothing changed.", messages.WARNING)


def _tell_made(screen: "ModelAdmin[Any]", request: HttpRequest, phrase: str, made: JobHandle | RunGroupHandle) -> None:
    is_job = isinstance(made, JobHandle)
    words = f"job {made.id}" if is_job else f"run group {made.id}"
    named = link(screen.admin_site, Job if is_job else RunGroup, made.id, words)
    screen.message_user(request, format_html("{}: {} made.", _capitalised(phrase), named), messages.SUCCESS)


def _tell_selection(screen: "ModelAdmin[Any]", request: HttpRequest, verb: Verb, report: SelectionReport) -> None:
    if report.changed:
        words = f"{count_words(report.changed, report.kind)} {verb.done}."
        screen.message_user(request, words, messages.SUCCESS)
    if report.same:
        words = f"{count_words(report.same, report.kind)} so already; nothing changed there."
        screen.message_user(request, words, messages.WARNING)
    if report.refusals:
        named = format_html_join("; ", "{}", ((each,) for each in report.refusals[:_NAMED_REFUSALS]))
        more = len(report.refusals) - _NAMED_REFUSALS
        rest = f"; and {more:,} more" if more > 0 else ""
        words = format_html("{} not changed. {}{}.", count_words(len(report.refusals), report.kind), named, rest)
        screen.message_user(request, words, messages.WARNING)


def _tell_queue_change(screen: "ModelAdmin[Any]", request: HttpRequest, phrase: str, change: QueueChange) -> None:
    what = "changed" if change.is_changed else "as it was"
    words = f"{_capitalised(phrase)}: {what}. {count_words(change.reordered, 'job')} brought into the new order."
    screen.message_user(request, words, messages.SUCCESS)
    if not change.is_complete:
        words = "Some jobs may still be in the old order: do it again in a while, with the same value."
        screen.message_user(request, words, messages.WARNING)


def _describe_refusals(report: VerbReport) -> SafeString:
    named = format_html_join("; ", "{}: {}", ((each.job_id, each.why) for each in report.refusals[:_NAMED_REFUSALS]))
    more = report.refused - _NAMED_REFUSALS
    rest = f"; and {more:,} more" if more > 0 else ""
    return format_html("{} not changed. {}{}.", count_words(report.refused, "job"), named, rest)


def _capitalised(words: str) -> str:
    return words[:1].upper() + words[1:]
