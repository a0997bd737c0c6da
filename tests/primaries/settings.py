"""Settings for processes that use both test databases."""

from tests.scenarios.settings import *  # noqa: F403
from tests.scenarios.settings import DATABASES, PGBROKER

DATABASES["jobs"] = {**DATABASES["default"], "NAME": f"{DATABASES['default']['NAME']}_jobs"}
PGBROKER |= {"QUEUE_DATABASES": {"reports": "jobs"}, "JOB_MODULES": ["tests.primaries.process_jobs"]}
