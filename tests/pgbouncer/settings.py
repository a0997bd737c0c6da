"""Settings for subprocesses of the pooler tests: the scenario settings plus a direct database alias."""

import json
import os

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import DATABASES as _DATABASES

DATABASES = {**_DATABASES, "direct": json.loads(os.environ["POOLER_DIRECT"])}
