"""The mailroom's Celery tasks, with a payload storage and the Celery settings in ``POSTBOX_CELERY``."""

import json
import os

from mailroom.settings import *  # noqa: F403
from shop.settings import DATABASES, INSTALLED_APPS, PGBROKER

INSTALLED_APPS = [*INSTALLED_APPS[:-1], "mailroom"]
CELERY_BEAT_SCHEDULE = {}
STORAGES = {
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
    "payloads": {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": "payloads"}},
}
PGBROKER = {
    **{name: value for name, value in PGBROKER.items() if name.endswith("_SECONDS")},
    "PAYLOAD_STORAGE": "payloads",
    "REINDEX_HOUR": None,
}
if second := os.environ.get("POSTBOX_DATABASE"):
    DATABASES["jobs"] = json.loads(second)
    PGBROKER["QUEUE_DATABASES"] = {"default": "jobs", "celery.default": "jobs"}
globals().update(json.loads(os.environ["POSTBOX_CELERY"]))
