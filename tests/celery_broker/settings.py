"""Settings of a Celery project that runs in worker processes. ``SCENARIO_CELERY`` adds Celery settings."""

import json
import os

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.celery_broker.shop"]

CELERY_BROKER_URL = "pgbroker://"
globals().update(json.loads(os.environ["SCENARIO_CELERY"]))
