"""Settings for processes that use both test databases."""

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import DATABASES, PGBROKER

DATABASES["jobs"] = {**DATABASES["default"], "NAME": f"{DATABASES['default']['NAME']}_jobs"}
PGBROKER |= {"QUEUE_DATABASES": {"reports": "jobs"}, "JOB_MODULES": ["tests.multiple_databases.process_jobs"]}
