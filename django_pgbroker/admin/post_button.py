"""The one button of the screens: a form that POSTs. On ``django-admin-extra-buttons``, whose own buttons act on GET.

What its handler leaves open is closed here: no method but POST, staff of whatever site only, no redirect to a header.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, override
from urllib.parse import urljoin

from admin_extra_buttons.buttons import StandardButton
from admin_extra_buttons.handlers import ButtonHandler
from django.contrib.admin.views.main import ERROR_FLAG
from django.contrib.auth.views import redirect_to_login
from django.http import HttpRequest
from django.http.response import HttpResponseBase
from django.template.response import TemplateResponse
from django.urls import reverse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.keyset import AFTER, BEFORE
from django_pgbroker.admin.submissions import submit_once, token_input
from django_pgbroker.domain.action import Action
from django_pgbroker.presenters.text import Text

type View = Callable[..., HttpResponseBase]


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

        site = model_admin.admin_site
        if not site.has_permission(request):
            # After login, return to the page with the button, because this URL rejects GET.
            page = urljoin(request.get_full_path(), f"..?{request.GET.urlencode()}".rstrip("?"))
            return redirect_to_login(page, reverse("admin:login", current_app=site.name))
        answer: HttpResponseBase = site.admin_view(partial(self._answer, model_admin))(request, *args, **kwargs)
        return answer

    def _answer(self, model_admin: Any, request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponseBase:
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
        refused = TemplateResponse(request, "django_pgbroker/admin/post_only.html", context, status=405)
        refused["Allow"] = "POST"
        return refused


def make_button(
    action: Action,
    answer: View,
    *,
    is_offered: Callable[[Any, HttpRequest, Any], bool],
    is_for_one: bool,
    label: Text | None = None,
    is_for_all: bool = False,
) -> tuple[str, PostHandler]:
    """Return an attribute name and a handler to set on the ``ModelAdmin`` class.

    The URL is ``<id>/<action>/`` for one object, and ``<action>/`` for a list.

    Args:
        handle: The view. It receives the admin, the request and, for one object, its primary key.
        is_offered: Returns whether to show the button, given the admin, the request and the object or ``None``.
        is_for_one: Whether the button is on a detail page.
        label: Replaces the action's label.
        is_for_all: Whether the button acts on all rows that match the list's filters.
    """
    word = action.slug
    name = f"{word}_one" if is_for_one else f"{word}_matching"

    def on_page(screen: Any, request: HttpRequest, pk: int) -> HttpResponseBase:
        return answer(screen, request, pk)

    def on_list(screen: Any, request: HttpRequest) -> HttpResponseBase:
        return answer(screen, request)

    view: Any = on_page if is_for_one else on_list
    view.__name__ = name
    handler = PostHandler(
        view,
        pattern=f"<int:pk>/{word}/" if is_for_one else f"{word}/",
        action=action,
        label=gettext_lazy(action.label) if label is None else label,
        change_form=is_for_one,
        change_list=not is_for_one,
        is_offered=is_offered,
        tone=action.tone and f"pgb-{action.tone}",
        is_for_all=is_for_all,
    )
    return name, handler
