"""Settings for the scenario's processes. ``SCENARIO_DATABASE`` has every alias."""

import json
import os

from tests.worker_processes.settings import *  # noqa: F403

DATABASES = json.loads(os.environ["SCENARIO_DATABASE"])
PGBROKER = {"REINDEX_HOUR": None, "JOB_MODULES": [f"{__package__}.jobs"], **json.loads(os.environ["RELAY_PGBROKER"])}
