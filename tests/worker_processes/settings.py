"""Settings for scenario processes. The database and the ``PGBROKER`` setting come from environment variables."""

import json
import os

from tests.worker_settings import *  # noqa: F403
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.worker_processes"]

# The subpackages with jobs are apps that only some scenarios install.
SILENCED_SYSTEM_CHECKS = ["django_pgbroker.W009"]

DATABASES = {"default": json.loads(os.environ["SCENARIO_DATABASE"])}

PGBROKER = {"REINDEX_HOUR": None, **json.loads(os.environ["SCENARIO_PGBROKER"])}

LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "formatters": {"plain": {"format": "%(levelname)s %(message)s"}},
    "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "plain"}},
    "loggers": {
        "django": {"handlers": ["console"], "level": "ERROR"},
        "django_pgbroker": {"handlers": ["console"], "level": "INFO"},
    },
}
