"""The ``{% job_progress %}`` tag."""

from typing import Any

from django import template
from django.urls import NoReverseMatch, reverse

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.validation import Duration
from django_pgbroker.lazy import lazy_function

register = template.Library()

# Django imports every tag library when it sets up the template engine.
_issue_token = lazy_function("django_pgbroker.http.progress.issue_token")


@register.inclusion_tag("django_pgbroker/progress.html", takes_context=True)
def job_progress(
    context: template.Context, target: object, *, label: str = "", max_age: Duration = 86_400, tenant: str | None = None
) -> dict[str, Any]:
    """Show a live progress bar. Anyone who receives the page can follow the job until the token expires.

    Args:
        target: A job handle, a job ID, a run group handle or a task result.
        label: The name of the bar for screen readers.
        max_age: How long the bar works, as a timedelta or seconds.
        tenant: The job's tenant. Needed only with row-level security, if that tenant isn't active.

    Examples:
        ```django
        {% load pgbroker %}
        {% job_progress export.job_id label="Export" %}
        ```
    """
    try:
        url = reverse("pgbroker:progress", args=[_issue_token(target, max_age, tenant)])
    except NoReverseMatch:
        raise ConfigurationError(
            'job_progress needs a URL to poll. Add path("pgbroker/", include("django_pgbroker.urls")) to your URLconf.'
        ) from None
    # Django puts the nonce in the context, and django-csp on the request. Both are false until they are first used.
    nonce = context.get("csp_nonce", getattr(getattr(context, "request", None), "csp_nonce", None))
    return {"url": url, "label": label, "nonce": "" if nonce is None else str(nonce)}
