"""The mailroom's Celery tasks on Celery's own worker, and a recorded queue on Redis."""

import os

from mailroom.settings import *  # noqa: F403
from shop.settings import INSTALLED_APPS, PGBROKER

INSTALLED_APPS = [*INSTALLED_APPS[:-1], "mailroom", "depot"]
CELERY_TASK_ANNOTATIONS = {"echo": {"record_success": True}}
CELERY_BEAT_SCHEDULE = {}
PGBROKER = {
    **{name: value for name, value in PGBROKER.items() if name.endswith("_SECONDS")},
    "CELERY_BROKERS": {"fast": os.environ["DEPOT_REDIS"]},
    "CELERY_RECORD": True,
    "REINDEX_HOUR": None,
}
