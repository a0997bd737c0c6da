"""Action buttons, which post a form and take effect only once however often that form is submitted.

They build on django-admin-extra-buttons, whose own buttons act on GET. Our handler accepts only POST, admits only the
staff of its admin site, and never redirects to a URL from a request header.
"""

import json
from collections.abc import Callable
from functools import partial
from secrets import token_urlsafe
from typing import Any, override
from urllib.parse import urljoin

from admin_extra_buttons.buttons import StandardButton
from admin_extra_buttons.handlers import ButtonHandler
from django.contrib import messages
from django.contrib.admin import AdminSite, ModelAdmin
from django.contrib.admin.views.main import ERROR_FLAG
from django.http import HttpRequest, HttpResponseRedirect
from django.http.response import HttpResponseBase
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.shown import SHOWN, Shown, hash_versions
from django_pgbroker.admin.display import link
from django_pgbroker.admin.pagination import AFTER, BEFORE
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.presenters.text import Text, job_label, run_group_label

TOKEN = "_submission"  # noqa: S105 (the name of a form field)

_REQUEST_ATTRIBUTE = "_pgbroker_submission"

type View = Callable[..., HttpResponseBase]


def token_input(request: HttpRequest | None = None) -> str:
    """Return the hidden input that identifies a form.

    Pass the request that opens a form page to keep its button's token. The browser's Back button repeats that request.
    """
    token = (request and request.POST.get(TOKEN)) or token_urlsafe(16)
    return format_html('<input type="hidden" name="{}" value="{}">', TOKEN, token)


def submit_once[R](
    admin: "ModelAdmin[Any]", request: HttpRequest, view: Callable[[], R], back_url: str
) -> R | HttpResponseRedirect:
    """Call ``view``, unless this user has already posted the same token and values successfully."""
    from django_pgbroker.operations.actions.form_submissions import Submission
    from django_pgbroker.operations.databases import limiting_lock_waits

    limited_view = limiting_lock_waits()(view)
    if not request.POST.get(TOKEN):
        return limited_view()
    values = sorted(item for item in request.POST.lists() if item[0] not in {"csrfmiddlewaretoken", SHOWN})
    submission = Submission(json.dumps([str(request.user.pk), request.get_full_path(), values]))
    setattr(request, _REQUEST_ATTRIBUTE, submission)
    try:
        with submission.reserved():
            if not submission.is_repeat:
                return limited_view()
        notice = _describe_repeat(admin.admin_site, submission.job_id, submission.run_group_id)
        admin.message_user(request, notice, messages.INFO)
    except PgbrokerError as error:
        admin.message_user(request, str(error), messages.ERROR)
    return HttpResponseRedirect(back_url)


def record_result(request: HttpRequest, result: object) -> None:
    """Mark the posted form as submitted. ``result`` is the return value of the action's function."""
    if submission := getattr(request, _REQUEST_ATTRIBUTE, None):
        submission.record(result)


def _describe_repeat(site: AdminSite, job_id: int | None, run_group_id: int | None) -> str:
    if (pk := job_id or run_group_id) is None:
        return _("This form was already submitted, so the action was not repeated.")
    model, label = (Job, job_label) if job_id else (RunGroup, run_group_label)
    text = _("This form was already submitted, so the action was not repeated. See {created}.")
    return format_html(text, created=link(site, model, pk, label(pk)))


class PostButton(StandardButton):
    """A button that renders as a small POST form."""

    default_template = "django_pgbroker/admin/post_button.html"

    @property
    @override
    def html_attrs(self) -> dict[str, str]:
        """Return a new dict. The base class would keep adding to a shared one."""
        return {"type": "submit", "class": f"pgb-button {self.handler.config['tone']}".rstrip()}

    @property
    def token_input(self) -> str:
        return token_input()

    @property
    def shown_input(self) -> str:
        action = self.handler.config.get("action")
        rows = [self.original] if self.original else []
        return Shown(hash_versions(self.handler.model_admin, action, rows)).as_input() if action else ""

    @property
    def is_apart(self) -> bool:
        """Whether the button is destructive, and so is set apart from the others."""
        return bool(self.handler.config["tone"])

    @property
    def is_for_all(self) -> bool:
        """Whether the button acts on all rows that match the list's filters."""
        return bool(self.handler.config["is_for_all"])

    @override
    def can_render(self) -> bool:
        """Return whether the user has permission and the object's state allows the action."""
        return bool(self.handler.config["is_offered"](self.handler.model_admin, self.request, self.original))

    @property
    @override
    def url(self) -> str:
        """The URL to post to, with the object's primary key or the list's filters."""
        name = f"admin:{self.handler.url_name}"
        site = self.handler.model_admin.admin_site.name
        if self.change_form and self.original:
            return reverse(name, args=(self.original.pk,), current_app=site)
        filters = self.request.GET.copy()
        for position in (BEFORE, AFTER, ERROR_FLAG):
            filters.pop(position, None)
        return reverse(name, current_app=site) + (f"?{filters.urlencode()}" if filters else "")


class PostHandler(ButtonHandler):
    """The view behind a ``PostButton``."""

    button_class = PostButton

    @override
    def __call__(self, model_admin: Any, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponseBase:
        """Require a staff user, POST and a CSRF token. The wrapped view checks the action's permission."""
        from django.contrib.auth.views import redirect_to_login

        site = model_admin.admin_site
        if not site.has_permission(request):
            # After login, return to the page with the button, because this URL rejects GET.
            page = urljoin(request.get_full_path(), f"..?{request.GET.urlencode()}".rstrip("?"))
            return redirect_to_login(page, reverse("admin:login", current_app=site.name))
        response: HttpResponseBase = site.admin_view(partial(self._dispatch, model_admin))(request, *args, **kwargs)
        return response

    def _dispatch(self, model_admin: Any, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponseBase:
        back_url = model_admin.page_url(kwargs["pk"]) if "pk" in kwargs else model_admin.list_url()
        if request.method == "POST":
            # Keep job arguments out of Django's error reports.
            hidden = [name for name in request.POST if name.startswith(("argument", "run_group"))]
            request.sensitive_post_parameters = hidden  # type: ignore[attr-defined]
            view: Callable[[], Any] = partial(self.func, model_admin, request, *args, **kwargs)
            return submit_once(model_admin, request, view, back_url)
        request.current_app = model_admin.admin_site.name
        context = {
            **model_admin.admin_site.each_context(request),
            "opts": model_admin.opts,
            "media": model_admin.media,
            "title": _("Nothing was changed"),
            "label": self.config["label"],
            "back_url": back_url,
        }
        response = TemplateResponse(request, "django_pgbroker/admin/post_only.html", context, status=405)
        response["Allow"] = "POST"
        return response


def add_button(
    admin_class: type,
    action: Action,
    handle: View,
    *,
    is_for_one: bool = False,
    is_offered: Callable[[Any, HttpRequest, Any], bool] | None = None,
    label: Text | None = None,
    is_for_all: bool = False,
) -> None:
    """Add a button and its URL to a subclass of ``ActionAdmin``.

    The URL is ``<id>/<action>/`` for one object, and ``<action>/`` for a list.

    Args:
        handle: The view. It receives the admin, the request, the action and, for one object, its primary key.
        is_for_one: Whether the button is on a detail page.
        is_offered: Returns whether to show the button, given the admin, the request and the object or ``None``. By
            default, it is shown if the user has permission and the action applies to the object.
        label: Replaces the action's label.
        is_for_all: Whether the button acts on all rows that match the list's filters.
    """
    slug = action.slug
    name = f"{slug}_one" if is_for_one else f"{slug}_matching"

    def on_page(model_admin: Any, request: HttpRequest, pk: int) -> HttpResponseBase:
        return handle(model_admin, request, action, pk)

    def on_list(model_admin: Any, request: HttpRequest) -> HttpResponseBase:
        return handle(model_admin, request, action)

    def is_possible(model_admin: Any, request: HttpRequest, row: Any) -> bool:
        if is_for_all:
            return bool(model_admin.is_offered_for_all(request, action))
        check = model_admin.is_offered_for_one if is_for_one else model_admin.is_permitted
        return bool(check(request, action, row))

    view: Any = on_page if is_for_one else on_list
    view.__name__ = name
    handler = PostHandler(
        view,
        pattern=f"<int:pk>/{slug}/" if is_for_one else f"{slug}/",
        action=action,
        label=gettext_lazy(action.label) if label is None else label,
        change_form=is_for_one,
        change_list=not is_for_one,
        is_offered=is_offered or is_possible,
        tone=action.tone and f"pgb-{action.tone}",
        is_for_all=is_for_all,
    )
    setattr(admin_class, name, handler)
