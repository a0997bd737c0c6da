"""Settings of the processes that a scenario starts: its database and the broker's settings come by the environment."""

import json
import os

from example_project.settings import *  # noqa: F403

# No admin, which is a third of a process's start time, and no example app, whose schedules would add jobs.
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "tests.scenarios"]
ROOT_URLCONF = None
TEMPLATES = []

DATABASES = {"default": json.loads(os.environ["SCENARIO_DATABASE"])}

PGBROKER = json.loads(os.environ["SCENARIO_PGBROKER"])

LOGGING = {
    "version": 1,
    "formatters": {"plain": {"format": "%(levelname)s %(message)s"}},
    "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "plain"}},
    "loggers": {"django_pgbroker": {"handlers": ["console"], "level": "INFO"}},
}
