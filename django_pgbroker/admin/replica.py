"""Serve the dashboard and the lists from ``PGBROKER["READ_DATABASE"]``."""

from collections.abc import Callable
from functools import wraps
from typing import Any

from django.contrib.messages import get_messages
from django.db import OperationalError
from django.http import HttpRequest

from django_pgbroker import telemetry
from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.models.broker_manager import replica_alias
from django_pgbroker.operations.staff_tenants import require_row_security


def read_from_replica[R](view: Callable[..., R]) -> Callable[..., R]:
    """Point the models at the replica during a GET request, and repeat it on the primary if the replica fails."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> R:
        settings = get_settings()
        alias = settings.read_database if current_database() == settings.database else None
        # A message means that the user just changed something, which the replica may not have yet.
        if alias and request.method == "GET" and not get_messages(request):
            token = replica_alias.set(alias)
            try:
                require_row_security(alias)
                return view(request, *args, **kwargs)
            except OperationalError as error:
                telemetry.warning(
                    "admin.replica_failed", f"Reading from the primary because the replica {alias!r} failed: {error}"
                )
            finally:
                replica_alias.reset(token)
        return view(request, *args, **kwargs)

    return wrapper
