"""Helpers for the tests of Celery tasks."""

from django_pgbroker import jobs_for


def declare(app, **options):
    """Like ``app.task()``, for a lambda."""

    def decorate(function):
        function.__name__ = function.__qualname__ = "anonymous"
        return app.task(**options)(function)

    return decorate


def job_of(result):
    [handle] = jobs_for(f"celery:{result.id}")
    return handle
