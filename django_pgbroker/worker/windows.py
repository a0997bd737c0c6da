"""Refuse to run a worker on Windows."""

import os

from django_pgbroker.domain.errors import ConfigurationError


def refuse_windows() -> None:
    """Raise ``ConfigurationError`` if the system lacks the signals and process functions that workers use."""
    if not hasattr(os, "register_at_fork"):
        raise ConfigurationError(
            "Workers and benchmarks don't run on Windows. Use Linux, macOS, WSL or a container. On Windows, you can "
            "enqueue and manage jobs, and run a single job with `manage.py pgbroker_run`."
        )
