"""``ActionAdmin``, which adds actions for one object, for selected rows and for all rows that match the filters."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any, ClassVar, override

from admin_extra_buttons.mixins import ExtraButtonsMixin
from django.contrib import messages
from django.contrib.admin import ModelAdmin
from django.contrib.admin.helpers import ACTION_CHECKBOX_NAME
from django.contrib.admin.views.main import ERROR_FLAG
from django.core.checks import CheckMessage
from django.core.exceptions import PermissionDenied
from django.forms import Media
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict
from django.urls import reverse
from django.utils.http import url_has_allowed_host_and_scheme
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.buttons import add_button, submit_once
from django_pgbroker.admin.actions.selection import Selection, describe_gone, select_jobs
from django_pgbroker.admin.base import ReadOnlyAdmin
from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.pagination import AFTER, BEFORE
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import REDRIVE_JOB, RETRY_JOB, RUN_JOB_NOW, actions_on
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.actions.permissions import user_can

#: The actions that do the same as this one for some states. It is offered only to users who can't use those.
_REPLACED_BY = {RETRY_JOB.name: (REDRIVE_JOB, RUN_JOB_NOW)}


class ActionAdmin(ExtraButtonsMixin, ReadOnlyAdmin):
    """A ``ModelAdmin`` whose rows change only through actions. Decorate subclasses with ``with_actions``."""

    #: The actions for selected rows and for all rows that match the filters.
    bulk_actions: ClassVar[tuple[Action, ...]] = ()

    #: The job states that the list contains. Empty if it has no actions on all matching rows.
    states: ClassVar[frozenset[JobState]] = frozenset()
    #: The untranslated noun that selected rows are counted by; see ``format_counted``.
    kind = "job"
    #: Whether an action on all matching rows is allowed without a filter.
    allows_unfiltered_actions = False
    change_list_template = ReadOnlyAdmin.change_list_template
    change_form_template = ReadOnlyAdmin.change_form_template

    @property
    @override
    def media(self) -> Media:
        """Leave out the scripts and styles of django-admin-extra-buttons, which our buttons don't need."""
        return ReadOnlyAdmin.media.fget(self)  # type: ignore[attr-defined,no-any-return]

    @override
    def check(self, **kwargs: Any) -> list[CheckMessage]:
        """Run only Django's checks. Those of django-admin-extra-buttons query the database for permissions."""
        return ModelAdmin.check(self, **kwargs)

    @override
    def get_changeform_buttons(self, context: Any) -> list[Any]:
        """Put destructive actions last."""
        return sorted(super().get_changeform_buttons(context), key=_is_destructive)

    @override
    def get_changelist_buttons(self, context: Any) -> list[Any]:
        """Put destructive actions last."""
        return sorted(super().get_changelist_buttons(context), key=_is_destructive)

    def get_target(self, row: Any) -> Any:
        """Return the value that identifies this row to an action's function."""
        return row.pk

    def describe_row(self, row: Any) -> str:
        """Return the row's description for headings and messages."""
        return _("%(type)s %(name)s") % {"type": self.opts.verbose_name, "name": row}

    def describe_row_briefly(self, row: Any) -> str:
        """Return the row's description for a button."""
        return self.describe_row(row)

    def get_confirmation_note(self, action: Action, row: Any) -> str:
        """Return an extra note for the confirmation page."""
        return ""

    def get_version(self, action: Action, row: Any) -> object:
        """Return the values that make the action's page outdated if they change."""
        return action.version and action.version(row)

    def get_refusal(self, action: Action, row: Any) -> str:
        """Return an error to show instead of the confirmation page."""
        return ""

    def get_permission_scope(self, row: Any) -> dict[str, str]:
        """Return the row's queue and tenant, for the permission check."""
        return {}

    def is_permitted(self, request: HttpRequest, action: Action, row: Any = None) -> bool:
        """Return whether the user may view this page and perform the action, in general or on one row."""
        scope = {} if row is None else self.get_permission_scope(row)
        return self.has_view_permission(request, row) and user_can(request.user, action, **scope)

    def require(self, request: HttpRequest, action: Action, row: Any = None) -> None:
        """Raise ``PermissionDenied`` unless the user may perform the action."""
        if not self.is_permitted(request, action, row):
            raise PermissionDenied

    def find_permitted(self, request: HttpRequest, action: Action, pk: int) -> Any:
        """Return the row, or ``None`` if it is gone. Raise ``PermissionDenied`` unless the user may act on it."""
        self.require(request, action)
        if (row := self.get_object(request, str(pk))) is not None:
            self.require(request, action, row)
        return row

    def listed_states(self, request: HttpRequest) -> frozenset[JobState]:
        """Return the job states that the list's filters select."""
        selected = request.GET.get("state", "")
        return frozenset(state for state in self.states if selected in {"", str(state.value)})

    def is_filtered(self, request: HttpRequest) -> bool:
        """Return whether a filter is active or none is required, so that actions on all matching rows are allowed."""
        return self.allows_unfiltered_actions or any(request.GET.get(name) for name in self.filter_names())

    def get_matching_error(self, request: HttpRequest) -> str:
        """Return why this request can't act on all matching rows, or an empty string if it can."""
        known = {*self.filter_names(), "q", BEFORE, AFTER, ERROR_FLAG}
        if unknown := sorted(set(request.GET) - known):
            return _("Unknown filter “%(name)s”. Nothing was changed. Choose a filter on the list.") % {
                "name": unknown[0][:40]
            }
        if not self.is_filtered(request):
            return _("This action would apply to all %(items)s. Nothing was changed. Choose a filter first.") % {
                "items": self.opts.verbose_name_plural
            }
        return ""

    def is_offered_for_one(self, request: HttpRequest, action: Action, row: Any) -> bool:
        """Return whether the row's detail page shows the action's button."""
        if row is None or not (_applies_to(action, row) and self.is_permitted(request, action, row)):
            return False
        return not any(self.is_offered_for_one(request, each, row) for each in _REPLACED_BY.get(action.name, ()))

    def is_offered_for_all(self, request: HttpRequest, action: Action) -> bool:
        """Return whether the list shows the action's button for all matching rows."""
        return (
            not self.get_matching_error(request)
            and bool(self.listed_states(request) & action.filter_states)
            and self.is_permitted(request, action)
        )

    def filter_names(self) -> list[str]:
        """Return the query parameters of the list's filters."""
        return [str(getattr(each, "parameter_name", "")) for each in self.list_filter]

    @override
    def get_actions(self, request: HttpRequest, action_location: Any = None) -> dict[str, Any]:
        """Return the permitted actions. Site-wide actions such as ``delete_selected`` are unsafe for these tables."""
        location = () if action_location is None else (action_location,)
        permitted = {action.slug for action in self.bulk_actions if self.is_permitted(request, action)}
        found = super().get_actions(request, *location)
        return {name: each for name, each in found.items() if name in permitted}

    @override
    def get_action_choices(self, request: HttpRequest, default_choices: Any = None, action_location: Any = None) -> Any:
        """Leave replaced actions out of the menu. Django also validates a POST with these choices."""
        given = {"default_choices": default_choices, "action_location": action_location}
        choices = super().get_action_choices(
            request, **{name: each for name, each in given.items() if each is not None}
        )
        if request.method == "POST":
            return choices
        slugs = {slug for slug, _label in choices}
        offered = [action for action in self.bulk_actions if action.slug in slugs]
        replaced = {
            action.slug for action in offered if any(each in offered for each in _REPLACED_BY.get(action.name, ()))
        }
        return [choice for choice in choices if choice[0] not in replaced]

    @override
    def changelist_view(self, request: HttpRequest, extra_context: dict[str, Any] | None = None) -> HttpResponse:
        offered = any(self.is_offered_for_all(request, action) for action in self.bulk_actions)
        return super().changelist_view(request, {"offers_for_all": offered, **(extra_context or {})})

    @override
    def response_action(self, request: HttpRequest, *args: Any, **options: Any) -> HttpResponse | None:
        """Reject invalid primary keys before Django queries for them."""
        if not all(is_id(each) for each in request.POST.getlist(ACTION_CHECKBOX_NAME)):
            return None
        return super().response_action(request, *args, **options)

    def list_url(self, filters: QueryDict | None = None) -> str:
        name = f"admin:{self.opts.app_label}_{self.opts.model_name}_changelist"
        url = reverse(name, current_app=self.admin_site.name)
        return f"{url}?{filters.urlencode()}" if filters else url

    def page_url(self, pk: object) -> str:
        name = f"admin:{self.opts.app_label}_{self.opts.model_name}_change"
        return reverse(name, args=(pk,), current_app=self.admin_site.name)

    def find_page_url(self, request: HttpRequest, pk: int) -> str | None:
        """Return the URL of the page that shows the object now, or ``None`` if there is none."""
        return None if self.get_object(request, str(pk)) is None else self.page_url(pk)

    def describe_missing(self, request: HttpRequest, pk: int) -> str:
        """Return the message for an action on an object that is no longer in this list."""
        return _("Nothing was changed, because this %(type)s no longer exists.") % {"type": self.opts.verbose_name}

    def report_missing(self, request: HttpRequest, pk: int) -> HttpResponse:
        """Answer an action on an object that is no longer in this list."""
        self.message_user(request, self.describe_missing(request, pk), messages.ERROR)
        return HttpResponseRedirect(self.find_page_url(request, pk) or self.list_url())

    def object_action_view(self, request: HttpRequest, action: Action, pk: int) -> HttpResponse:
        """Handle a button on a detail page."""
        from django_pgbroker.admin.actions.confirmation import confirm_or_perform

        if (row := self.find_permitted(request, action, pk)) is None:
            return self.report_missing(request, pk)
        next_url = request.GET.get("next")
        if not url_has_allowed_host_and_scheme(next_url, allowed_hosts=None):
            next_url = None
        try:
            target = action.select(self.get_target(row))
        except PgbrokerError as error:  # Only SQL can have stored such a name.
            self.message_user(request, f"{error} {_('Nothing was changed.')}", messages.ERROR)
            return HttpResponseRedirect(self.page_url(pk))
        selection = Selection(
            target,
            self.describe_row(row),
            next_url or self.page_url(pk),
            subject=row,
            objects=[row],
            short=self.describe_row_briefly(row),
            remark=self.get_confirmation_note(action, row),
        )
        if refusal := self.get_refusal(action, row):
            self.message_user(request, refusal, messages.ERROR)
            return HttpResponseRedirect(selection.back_url)
        if isinstance(selection.target, JobFilter):
            response = self._confirm_matching(request, action, selection.target, selection.back_url, selection)
        else:
            response = confirm_or_perform(self, request, action, selection)
        if response.status_code == 302:
            return HttpResponseRedirect(next_url or self.find_page_url(request, pk) or self.list_url())
        return response

    def selection_action_view(self, request: HttpRequest, action: Action) -> HttpResponse | None:
        """Handle an action on the selected rows. At most one page of rows is affected, whatever is posted."""
        from django_pgbroker.admin.actions.confirmation import CONFIRMED, confirm_or_perform

        ids = sorted({int(each) for each in request.POST.getlist(ACTION_CHECKBOX_NAME) if is_id(each)})
        ids = ids[: self.list_per_page]
        # Keep only this list's rows, because its view permission doesn't cover IDs from other tables.
        rows = list(self.get_queryset(request).filter(pk__in=ids).defer(*self.list_defer).order_by("pk"))
        gone = len(ids) - len(rows)
        if gone and (CONFIRMED in request.POST or not rows):
            unchanged = "" if rows else f" {_('Nothing was changed.')}"
            self.message_user(request, describe_gone(gone) + unchanged, messages.WARNING)
        if not rows:
            return None
        selection = self.select_rows(rows, gone, request.get_full_path(), action.slug)
        return confirm_or_perform(self, request, action, replace(selection, objects=rows))

    def select_rows(self, rows: list[Any], gone: int, back_url: str, slug: str) -> Selection:
        """Describe the selected rows for the confirmation page."""
        return select_jobs(rows, gone, self.kind, back_url, slug)

    def read_job_filter(self, request: HttpRequest, states: frozenset[JobState]) -> JobFilter:
        """Return the filter for the listed jobs in ``states``, or raise ``PgbrokerError``."""
        raise NotImplementedError

    def matching_action_view(self, request: HttpRequest, action: Action) -> HttpResponse:
        """Handle a button above the list, which acts on all rows that match the filters."""
        self.require(request, action)
        if problem := self.get_matching_error(request):
            self.message_user(request, problem, messages.ERROR)
            return HttpResponseRedirect(self.list_url())
        # As in a JobFilter, cancelled and expired jobs are only included if the user has chosen their state.
        listed = self.listed_states(request)
        if not (states := listed & action.matched_states or listed & action.filter_states):
            message = _("The “%(action)s” action does not apply to jobs in this state. Nothing was changed.") % {
                "action": _(action.label)
            }
            self.message_user(request, message, messages.WARNING)
            return HttpResponseRedirect(self.list_url())
        try:
            job_filter = self.read_job_filter(request, states)
        except PgbrokerError as error:
            self.message_user(request, str(error), messages.ERROR)
            return HttpResponseRedirect(self.list_url())
        back = request.GET.copy()
        for position in (BEFORE, AFTER):
            back.pop(position, None)
        return self._confirm_matching(request, action, job_filter, self.list_url(back))

    def _confirm_matching(
        self,
        request: HttpRequest,
        action: Action,
        job_filter: JobFilter,
        back_url: str,
        origin: Selection | None = None,
    ) -> HttpResponse:
        """``origin`` is the object that the filter stands for, such as an error group."""
        from django_pgbroker.admin.actions.confirmation import confirm_or_perform
        from django_pgbroker.admin.actions.matches import select_matches

        kind = "dead letter" if (job_filter.chosen_states or action.matched_states) == {JobState.DEAD} else self.kind
        try:
            selection = select_matches(request, action, job_filter, kind, back_url)
        except PgbrokerError as error:
            self.message_user(request, str(error), messages.WARNING)
            return HttpResponseRedirect(back_url)
        if origin:
            remark = f"{selection.remark} {origin.remark}".rstrip()
            selection = replace(selection, remark=remark, rows=[capfirst(origin.phrase)])
        return confirm_or_perform(self, request, action, selection)


def with_actions[S: type[ActionAdmin]](subject: str) -> Callable[[S], S]:
    """Add the buttons, URLs and list actions for every action that is declared on a subject."""

    def add(admin_class: S) -> S:
        actions = [action for action in actions_on(subject) if action.title]
        if admin_class.states:
            actions = [action for action in actions if action.states & admin_class.states]
        admin_class.bulk_actions = tuple(action for action in actions if action.is_bulk or admin_class.states)
        admin_class.actions = [_make_list_action(action) for action in admin_class.bulk_actions]  # type: ignore[assignment]
        for action in actions:
            add_button(admin_class, action, lambda own, *args: own.object_action_view(*args), is_for_one=True)
        for action in [each for each in admin_class.bulk_actions if each.filter_states & admin_class.states]:
            add_button(admin_class, action, lambda own, *args: own.matching_action_view(*args), is_for_all=True)
        return admin_class

    return add


def _make_list_action(action: Action) -> Callable[..., HttpResponse | None]:
    def run(model_admin: ActionAdmin, request: HttpRequest, _: Any) -> HttpResponse | None:
        return submit_once(
            model_admin, request, lambda: model_admin.selection_action_view(request, action), request.get_full_path()
        )

    run.__name__ = action.slug
    run.short_description = gettext_lazy(action.label)  # type: ignore[attr-defined]
    return run


def _applies_to(action: Action, row: Any) -> bool:
    if action.condition:
        return action.condition(row)
    return action.subject != "job" or action.applies_to(JobState(row.state))


def _is_destructive(handler: Any) -> bool:
    return bool(handler.config["tone"])
