"""Settings for drill processes: the scenario settings plus the app with the crash points."""

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.fault_injection"]
