from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.row_level_security.load"]
