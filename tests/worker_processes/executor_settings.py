"""Settings for workers that also register the handlers of ``tests.worker_processes.executors``."""

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.worker_processes.executors"]
