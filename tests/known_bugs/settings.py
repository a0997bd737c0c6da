"""Settings for the processes of the bug cases: the scenario settings plus this app's job types."""

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.known_bugs"]
