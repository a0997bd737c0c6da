"""Show the result of an action as admin messages."""

from typing import Any

from django.contrib import messages
from django.contrib.admin import AdminSite, ModelAdmin
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.text import capfirst
from django.utils.translation import ngettext

from django_pgbroker.admin.choice import describe_more
from django_pgbroker.admin.display import link
from django_pgbroker.admin.submissions import record_result
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.verb_report import VerbReport
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.action_results import ResultText
from django_pgbroker.presenters.text import count_words, format_count, job_label, run_group_label

#: Further refusals are only counted.
_NAMED_REFUSALS = 5


class _ResultHTML(ResultText):
    def __init__(self, site: AdminSite, action: Action, target: str) -> None:
        super().__init__(action, target)
        self.site = site

    def describe_refusals(self, report: VerbReport) -> str:
        count = report.refused
        reasons = [f"{each.job_id}: {each.why.removesuffix('.')}" for each in report.refusals[:_NAMED_REFUSALS]]
        if count > _NAMED_REFUSALS:
            reasons.append(describe_more(count - _NAMED_REFUSALS))
        text = ngettext("%(items)s was not changed (%(reasons)s).", "%(items)s were not changed (%(reasons)s).", count)
        return text % {"items": count_words(count, self.noun), "reasons": "; ".join(reasons)}

    def name(self, noun: str, object_id: int | None, *, is_first: bool = False) -> str:
        model, label = (Job, job_label(object_id)) if noun == "job" else (RunGroup, run_group_label(object_id))
        return link(self.site, model, object_id, capfirst(label) if is_first else label)

    def format(self, template: str, **values: str) -> str:
        return format_html(template, **values)

    def count(self, number: int) -> str:
        return format_count(number)


def show_result(screen: "ModelAdmin[Any]", request: HttpRequest, action: Action, target: str, result: object) -> None:
    """Add messages for the return value of an action's function. ``target`` describes the object."""
    record_result(request, result)
    for text, is_warning in _ResultHTML(screen.admin_site, action, target).describe(result):
        screen.message_user(request, text, messages.WARNING if is_warning else messages.SUCCESS)
