"""Settings built from the database and configuration names that the test passes in the environment."""

import json
import os

from tests.database_configurations.project.configurations import CONFIGURATIONS

SECRET_KEY = "tests"
INSTALLED_APPS = ["django_pgbroker", "tests.database_configurations.project"]
TIME_ZONE = "UTC"
FOLDER = os.environ["PROJECT_FOLDER"]
DATABASES = {"default": {"OPTIONS": {}, **json.loads(os.environ["PROJECT_DATABASE"])}}
PGBROKER = {
    "MIDDLEWARE": [f"django_pgbroker.middleware.{name}Middleware" for name in ("Logging", "Locale")],
    "POLL_MAX_SECONDS": 0.1,
}

for name in os.environ["PROJECT_CONFIGURATIONS"].split("+"):
    CONFIGURATIONS[name](globals())
