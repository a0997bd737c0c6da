"""Call a declared action and describe its result. The admin and the commands show the same messages."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from django.utils.module_loading import import_string
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import ngettext, ngettext_lazy

from django_pgbroker.domain.action_report import ActionReport, Refusal, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.validation import MAX_ID
from django_pgbroker.operations.actions.job_matcher import Matches
from django_pgbroker.operations.actions.queues import QueueChange
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle

#: Translated messages for the objects that the admin changes in bulk. Commands count other objects in English.
_CHANGED = {
    # Translators: %(done)s is the result of the action, such as "cancelled".
    "job": ngettext_lazy("%(count)s job was %(done)s.", "%(count)s jobs were %(done)s.", "number"),
    "schedule": ngettext_lazy("%(count)s schedule was %(done)s.", "%(count)s schedules were %(done)s.", "number"),
}


def load_function(action: Action, *, in_admin: bool = False) -> Callable[..., Any]:
    """Return the function that performs an action."""
    function: Callable[..., Any] = import_string((in_admin and action.admin_function) or action.function)
    return function


def apply_to_each(
    action: Action, call: Callable[[int], object], ids: Iterable[int], errors: Mapping[type[PgbrokerError], RefusalKind]
) -> ActionReport:
    """Apply an action to each ID. An error listed in ``errors`` is reported as a refusal and doesn't stop the rest."""
    changed, refusals = [], []
    for each in ids:
        try:
            if call(each) is False:
                refusals.append(Refusal(each, RefusalKind.UNCHANGED, _("already in the requested state")))
            else:
                changed.append(each)
        except tuple(errors) as error:
            kind = next(kind for error_class, kind in errors.items() if isinstance(error, error_class))
            refusals.append(Refusal(each, kind, str(error)))
    return ActionReport(action.name, len(changed), ids=tuple(changed), refused=len(refusals), refusals=tuple(refusals))


def describe_unchecked(last_id: int) -> str:
    """Say which jobs a confirmation can't list exactly."""
    if last_id == MAX_ID:
        return _("There are too many jobs to record, so each is included if it matches when the action reaches it.")
    return _("Jobs with IDs up to %(id)s are included if they match when the action reaches them.") % {"id": last_id}


class Message(NamedTuple):
    """One part of the description of a result."""

    text: str
    is_warning: bool = False


@dataclass
class ResultText:
    """Describes the result of an action as plain text. The admin overrides the last four methods.

    Args:
        action: The action.
        target: The object in words, such as ``queue mail``, for results that have no IDs.
        noun: The untranslated noun for the objects that a report counts, if the action does not imply it.
        is_dry_run: Whether the change was rolled back.
        matches: In a dry run, the number of jobs that a background job would change.
    """

    action: Action
    target: str = ""
    noun: str = ""
    is_dry_run: bool = False
    matches: Matches | None = None
    #: Set by ``to_report()`` if an enqueue returned an existing job.
    is_duplicate: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        subject = self.action.subject.replace("_", " ")
        self.noun = self.noun or ("job" if self.action.states else subject)
        self._created_noun = subject

    def to_report(self, result: object) -> ActionReport:
        """Convert the return value of an action that changed something into a report."""
        if isinstance(result, ActionReport):
            return result
        if isinstance(result, JobHandle) and result.is_duplicate:
            self.is_duplicate = True
            return ActionReport(self.action.name, changed=1, ids=(result.id,))
        if isinstance(result, JobHandle | RunGroupHandle):
            self._created_noun = "job" if isinstance(result, JobHandle) else "run group"
            result = result.id
        return ActionReport(self.action.name, changed=1, created=(result,) if type(result) is int else ())

    def describe(self, result: object) -> list[Message]:
        """Describe any return value of an action's function."""
        if result is False:
            reason = _(self.action.unchanged) or _("%(target)s is already in the requested state.")
            return [Message(f"{reason % {'target': capfirst(self.target)}} {_('Nothing was changed.')}", True)]
        if isinstance(result, QueueChange):
            return list(self._describe_queue_change(result))
        report = self.to_report(result)
        if self.is_duplicate:
            job = self.name("job", report.ids[0], is_first=True)
            return [Message(self.format(_("{job} already exists, so no new job was created."), job=job))]
        return list(self._describe_background(report) if report.background_job_id else self._describe_report(report))

    def _describe_report(self, report: ActionReport) -> Iterator[Message]:
        if (finished := report.changed - report.requested) > 0:
            yield Message(self._describe_changed(report, finished))
        if report.requested:
            yield Message(self._describe_requested(report))
        if report.refused:
            is_partial = report.changed or report.requested
            yield Message(
                self.describe_refusals(report) + ("" if is_partial else f" {_('Nothing was changed.')}"), True
            )
        if not (report.changed or report.requested or report.refused):
            yield Message(_("No jobs matched. Nothing was changed."), True)

    def _describe_changed(self, report: ActionReport, count: int) -> str:
        done = _(self.action.done)
        # A selection of schedules is counted, because users know schedules by name and not by ID.
        if report.changed == 1 and (self.noun != "schedule" if report.ids else self.target):
            target = self.name(self.noun, report.ids[0], is_first=True) if report.ids else capfirst(self.target)
            if self.is_dry_run:
                return f"{target} would be {done}."
            if report.created:
                created = self.name(self._created_noun, report.created[0])
                # Translators: For example, "Schedule nightly was triggered (new job 7)."
                return self.format(_("{target} was {done} (new {created})."), target=target, done=done, created=created)
            # Translators: {target} is one object, such as "Job 7". {done} is a result, such as "cancelled".
            return self.format(_("{target} was {done}."), target=target, done=done)
        if self.is_dry_run:
            return f"{counted(count, self.noun)} would be {done}."
        if self.noun in _CHANGED:
            return _CHANGED[self.noun] % {"number": count, "count": self.count(count), "done": done}
        where = f" for {self.target}" if self.target else ""
        return f"{counted(count, f'{self.noun} was', f'{self.noun}s were')} {done}{where}."

    def _describe_requested(self, report: ActionReport) -> str:
        count = report.requested
        if not report.changed:
            text = ngettext(
                "%(count)s running job was already asked to stop.",
                "%(count)s running jobs were already asked to stop.",
                count,
            )
        elif self.is_dry_run:
            return f"{counted(count, 'running job')} would be asked to stop."
        else:
            text = ngettext(
                "%(count)s running job was asked to stop.", "%(count)s running jobs were asked to stop.", count
            )
        return text % {"count": self.count(count)}

    def _describe_background(self, report: ActionReport) -> Iterator[Message]:
        if self.is_dry_run:
            jobs = "All matching jobs"
            if self.matches:
                jobs = f"{'' if self.matches.is_exact else 'At least '}{counted(self.matches.count, self.noun)}"
            yield Message(f"{jobs} would be {self.action.done} by a background job.")
            return
        job = self.name("job", report.background_job_id)
        yield Message(self.format(_("The action will run in the background. See {job} for its progress."), job=job))
        if report.blocked_reason:
            yield Message(
                _("The background job cannot start yet: %(reason)s.") % {"reason": report.blocked_reason}, True
            )

    def _describe_queue_change(self, change: QueueChange) -> Iterator[Message]:
        if not change.is_changed:
            text = _("The settings of %(target)s are unchanged.")
        elif self.is_dry_run:
            text = "The settings of %(target)s would be changed."
        else:
            text = _("The settings of %(target)s were changed.")
        if change.reordered:
            text += " " + ngettext("%(count)s job was reordered.", "%(count)s jobs were reordered.", change.reordered)
        yield Message(text % {"target": self.target, "count": self.count(change.reordered)})
        if not (change.is_complete or self.is_dry_run):
            text = _(
                "Some jobs may still be in the old order because an enqueuing transaction is open. Set the same value "
                "again later to reorder them."
            )
            yield Message(text, True)

    def describe_refusals(self, report: ActionReport) -> str:
        """Count the refusals. Commands list them in a table."""
        return f"{report.refused:,} refused."

    def name(self, noun: str, object_id: int | None, *, is_first: bool = False) -> str:
        """Return ``job 7``, capitalized if it comes first in a sentence."""
        return f"{noun.capitalize() if is_first else noun} {object_id}"

    def format(self, template: str, **values: str) -> str:
        """Fill in a template whose values may come from ``name()``."""
        return template.format(**values)

    def count(self, number: int) -> str:
        """Format an integer."""
        return f"{number:,}"
