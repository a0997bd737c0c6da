"""Ask the hook in ``PGBROKER["HTTP"]`` who is calling, and find the job types that the API can reach."""

import inspect
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from typing import Any

from asgiref.sync import iscoroutinefunction
from django.http import HttpRequest

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption, NotPermitted
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.validation import read_required_text
from django_pgbroker.plugins import load_function
from django_pgbroker.registry import JobType, registry


@dataclass(frozen=True)
class Caller:
    """The client of an HTTP request. Return one from the hook in `PGBROKER["HTTP"]` to allow the request.

    Attributes:
        name: The name to record in the audit log and as `created_by`, up to 200 characters.
        tenant: The only tenant whose jobs the request can reach. Defaults to the active tenant, then `"default"`.
        csrf_exempt: Whether to skip the CSRF check. Set it only for credentials that browsers don't send by
            themselves, such as a bearer token.

    Examples:
        ```python
        def authorize(request, action, job_type, job_id):
            if request.user.is_staff and action in ("status", "result"):
                return Caller(request.user.get_username())
            return None
        ```
    """

    name: str
    _: KW_ONLY
    tenant: str | None = None
    csrf_exempt: bool = False

    def __post_init__(self) -> None:
        try:
            read_required_text("name", self.name)
            if self.tenant is not None:
                check_tenant_name(self.tenant)
        except (InvalidName, InvalidOption) as error:
            raise ConfigurationError(f"Invalid Caller: {error}") from None
        if type(self.csrf_exempt) is not bool:
            raise ConfigurationError("Invalid Caller: csrf_exempt must be True or False.")


def authorize(request: HttpRequest, action: str, *, job_type: str | None = None, job_id: int | None = None) -> Caller:
    """Return the caller, or raise ``NotPermitted``. No job is read, so a denial can't reveal whether one exists."""
    http = get_settings().http
    caller = http and load_hook(http.hook)(request, action, job_type=job_type, job_id=job_id)
    if isinstance(caller, Caller):
        return caller
    if caller is None or caller is False:
        raise NotPermitted
    if inspect.iscoroutine(caller):
        caller.close()
    raise ConfigurationError(
        f"The hook in PGBROKER['HTTP'] returned a {type(caller).__name__}. Return a django_pgbroker.http.Caller to "
        "allow the request, or None to deny it."
    )


def load_hook(path: str) -> Callable[..., Any]:
    hook = load_function("HTTP", path)
    if iscoroutinefunction(hook):
        raise ConfigurationError(f"The hook in PGBROKER['HTTP'] must be synchronous. Define {path!r} with `def`.")
    return hook


def is_listed(name: str) -> bool:
    """Return whether the setting lists a job type, by its name or an alias."""
    http = get_settings().http
    return http is not None and not http.job_types.isdisjoint(registry.names_of(name))


def require_listed(name: str) -> JobType:
    """Return a listed job type. Any other name is denied, so that a stranger can't find out which types exist."""
    if not is_listed(name):
        raise NotPermitted
    return registry.get(name)
