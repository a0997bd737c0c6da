"""Keep the pages working in a web process that can't import one of Celery's task modules."""

from collections.abc import Callable
from functools import wraps
from typing import Any

from django.contrib import messages
from django.http import HttpRequest
from django.template.response import SimpleTemplateResponse
from django.utils.translation import gettext as _

from django_pgbroker.registry import registry


def tolerate_import_errors[R](view: Callable[..., R]) -> Callable[..., R]:
    """Run a view with the job types that could be loaded, and show a warning if it looked for others."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> R:
        with registry.tolerating_import_errors() as errors:
            response = view(request, *args, **kwargs)
        if isinstance(response, SimpleTemplateResponse):
            vars(response)["render"] = registry.tolerating_import_errors(*errors)(response.render)
            if errors and "X-Pgbroker-Refresh" not in request.headers:
                text = _(
                    "This web process can't import a task module (%(error)s), so Celery tasks may be shown as unknown "
                    "job types. Fix the module, or install what it needs."
                )
                messages.warning(request, text % {"error": errors[0]}, fail_silently=True)
        return response

    return wrapper
