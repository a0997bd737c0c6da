"""Settings for the worker processes that tests start."""

from example_project.settings import *  # noqa: F403

# No admin, which is a third of a process's start time, and no example app, whose schedules would add jobs.
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker"]
ROOT_URLCONF = None
TEMPLATES = []

# With DEBUG, workers make allowances for debuggers.
DEBUG = False
