"""Settings of a project that starts with the task backend."""

from tests.django_tasks_backend.api import BROKER, IMMEDIATE, PACKAGE
from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import LOGGING
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.django_tasks_backend.celery_app", "tests.django_tasks_backend.app"]

TASKS = {
    "default": {
        "BACKEND": BROKER,
        "QUEUES": ["default", "mail"],
        "OPTIONS": {
            "JOB_OPTIONS": {"tests.django_tasks_backend.app.tasks.*": {"executor": "process", "max_attempts": 1}}
        },
    },
    "immediate": {"BACKEND": IMMEDIATE},
}

LOGGING["loggers"][PACKAGE] = {"handlers": ["console"]}
