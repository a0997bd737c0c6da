"""Job middleware for ``PGBROKER["MIDDLEWARE"]``, a logging filter, and ``TenantMiddleware`` for web requests."""

from django_pgbroker.middleware.around import AroundMiddleware
from django_pgbroker.middleware.locale import LocaleMiddleware
from django_pgbroker.middleware.log_filter import ContextLogFilter
from django_pgbroker.middleware.logging import LoggingMiddleware
from django_pgbroker.middleware.tenant import TenantMiddleware

__all__ = [
    "AroundMiddleware",
    "ContextLogFilter",
    "LocaleMiddleware",
    "LoggingMiddleware",
    "TenantMiddleware",
]
