"""Private tags for the admin's templates. See ``admin/themes.py``."""

from typing import Any

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from django_pgbroker.lazy import lazy_function

register = template.Library()

# Django imports every tag library when it sets up the template engine, also in a project without the admin.
_is_theme_replaced = lazy_function("django_pgbroker.admin.themes.is_theme_replaced")
_describe_menu = lazy_function("django_pgbroker.admin.themes.describe_menu")
_result_list = lazy_function("django.contrib.admin.templatetags.admin_list.result_list")


@register.simple_tag(takes_context=True)
def page_start(context: template.Context) -> str:
    """Open the element that ``standalone.css`` styles. Other themes expect the content directly in theirs."""
    model = getattr(context.get("opts"), "model_name", "")
    return format_html('<div id="pgb-page" class="pgb-page model-{}">', model) if _is_theme_replaced() else ""


@register.simple_tag
def is_theme_replaced() -> bool:
    return bool(_is_theme_replaced())


@register.simple_tag
def page_end() -> str:
    return SafeString("</div>") if _is_theme_replaced() else ""


@register.simple_tag
def filter_menu(changelist: Any, spec: Any) -> Any:
    if spec.template != "admin/filter.html":
        return {"title": spec.title, "custom": spec}
    return _describe_menu(changelist, spec)


@register.inclusion_tag("django_pgbroker/admin/standalone/table.html")
def result_table(changelist: Any) -> Any:
    return _result_list(changelist)
