"""The module for ``celery -A``."""

from fleet.jobs import app

__all__ = ["app"]
