"""Fixtures for a Django project that runs in subprocesses."""

from tests.migrations.conftest import database, newest_database, newest_params, project

__all__ = ["database", "newest_database", "newest_params", "project"]
