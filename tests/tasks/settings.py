"""Settings of a project that starts with the task backend."""

from tests.scenarios.settings import *  # noqa: F403
from tests.scenarios.settings import LOGGING
from tests.tasks.api import BROKER, IMMEDIATE, PACKAGE
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.tasks.celery_app", "tests.tasks.app"]

TASKS = {
    "default": {
        "BACKEND": BROKER,
        "QUEUES": ["default", "mail"],
        "OPTIONS": {"JOB_OPTIONS": {"tests.tasks.app.tasks.*": {"executor": "process", "max_attempts": 1}}},
    },
    "immediate": {"BACKEND": IMMEDIATE},
}

LOGGING["loggers"][PACKAGE] = {"handlers": ["console"]}
