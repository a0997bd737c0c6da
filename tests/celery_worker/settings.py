"""Settings of a project for Celery's own worker. ``SCENARIO_CELERY`` adds settings."""

import json
import os

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.celery_worker.site"]
ROOT_URLCONF = "tests.celery_worker.site.urls"
LOGGING = {}  # Celery sets logging up.

CELERY_BROKER_URL = "pgbroker://"
CELERY_WORKER_LOST_WAIT = 0.1
CELERY_WORKER_PROC_ALIVE_TIMEOUT = 60  # On a busy machine, Celery would kill a new child and log an error.
globals().update(json.loads(os.environ["SCENARIO_CELERY"]))
