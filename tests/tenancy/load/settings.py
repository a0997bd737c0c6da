from tests.scenarios.settings import *  # noqa: F403
from tests.worker_settings import INSTALLED_APPS as _INSTALLED_APPS

INSTALLED_APPS = [*_INSTALLED_APPS, "tests.tenancy.load"]
