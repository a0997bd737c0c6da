"""Support for themes that replace Django's admin templates, such as Jazzmin and Grappelli.

Pages are normally composed of the blocks and tags of Django's templates, so that a project's overrides apply. Under
such a theme, the templates in ``standalone/`` supply those blocks instead, and the theme draws only the frame.
"""

import re
from functools import cache
from pathlib import Path
from typing import Any

from django.apps import apps
from django.contrib.admin.views.main import ChangeList

#: The pages are written for the templates of these apps.
_SUPPORTED_APPS = frozenset({"django.contrib.admin", "unfold"})

#: A base template that extends Django's, or is a copy of it, contains one of these paths.
_BUILDS_ON_DJANGO = re.compile(rb"admin/(base\.html|css/base\.css)")


def is_theme_replaced() -> bool:
    """Return whether the admin's base and list templates come from an app that doesn't build on Django's."""
    for app in apps.get_app_configs():
        if app.name in _SUPPORTED_APPS:
            break
        if _has_own_templates(app.path):
            return True
    return False


@cache
def _has_own_templates(app_path: str) -> bool:
    base, change_list = (Path(app_path, "templates", "admin", name) for name in ("base.html", "change_list.html"))
    return base.is_file() and change_list.is_file() and not _BUILDS_ON_DJANGO.search(base.read_bytes())


def describe_menu(changelist: ChangeList, spec: Any) -> dict[str, Any]:
    """Return a list filter as the context of ``filter_menu.html``."""
    choices = list(spec.choices(changelist))
    selected = next((choice["display"] for choice in choices[1:] if choice["selected"]), None)
    return {"title": spec.title, "choices": choices, "selected": selected}
