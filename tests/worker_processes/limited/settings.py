"""Settings of workers that know the limited job types."""

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.worker_processes.limited"]
