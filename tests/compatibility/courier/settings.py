"""The mailroom's Celery tasks, without its schedules, alerts and list of queues."""

from mailroom.settings import *  # noqa: F403
from shop.settings import INSTALLED_APPS, PGBROKER

INSTALLED_APPS = [*INSTALLED_APPS[:-1], "mailroom", "courier"]
CELERY_BEAT_SCHEDULE = {}
PGBROKER = {**{name: value for name, value in PGBROKER.items() if name.endswith("_SECONDS")}, "REINDEX_HOUR": None}
