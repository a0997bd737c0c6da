"""Links to the form that sends a signal, with its name and tenant filled in."""

from urllib.parse import urlencode

from django.contrib.admin import AdminSite
from django.http import HttpRequest
from django.urls import NoReverseMatch, reverse
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from django_pgbroker.domain.actions import SEND_SIGNAL
from django_pgbroker.models import Signal
from django_pgbroker.operations.actions.permissions import user_can


def send_url(site: AdminSite, request: HttpRequest, name: str, tenant: str) -> str:
    """Return the URL to post to, or an empty string if the user lacks permission or the site lacks the page."""
    is_seen = request.user.has_perm("django_pgbroker.view_signal")
    if not (is_seen and user_can(request.user, SEND_SIGNAL, tenant=tenant)):
        return ""
    try:
        list_url = reverse(
            f"admin:{Signal._meta.app_label}_{Signal._meta.model_name}_changelist", current_app=site.name
        )
    except NoReverseMatch:
        return ""
    return f"{list_url}send/?{urlencode({'name': name, 'tenant': tenant})}"


def send_button(site: AdminSite, request: HttpRequest, name: str, tenant: str) -> SafeString:
    """Return a submit button for use inside the page's form, which provides the CSRF token."""
    url = send_url(site, request, name, tenant)
    if not url:
        return SafeString("")
    return format_html(
        ' <button class="pgb-button" formaction="{}" formmethod="post" aria-label="{}">{}</button>',
        url,
        _("Send %(name)s") % {"name": name},
        _("Send…"),
    )
