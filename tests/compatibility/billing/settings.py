"""The shop's settings, with a second database, an outbox, encryption, a payload storage and Django tasks."""

import json
import os
from base64 import urlsafe_b64encode

from shop.settings import *  # noqa: F403
from shop.settings import DATABASES, INSTALLED_APPS, PGBROKER

from django_pgbroker import RateLimit

INSTALLED_APPS = [*INSTALLED_APPS[:-1], "billing"]
DATABASES["jobs"] = json.loads(os.environ["BILLING_DATABASE"])
STORAGES = {
    "staticfiles": {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"},
    "payloads": {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": "payloads"}},
}
TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}
PGBROKER |= {
    "HEARTBEAT_SECONDS": 0.5,
    "RECLAIM_INTERVAL_SECONDS": 0.2,
    "PREFETCH_LIMIT": 0,  # A worker whose only slot is taken must leave all other jobs to the other version.
    "QUEUE_DATABASES": {"reports": "jobs"},
    "OUTBOX": {"partner": json.loads(os.environ["BILLING_WEBHOOK"])},
    "ENCRYPTION_KEYS": [urlsafe_b64encode(bytes(range(32))).decode()],
    "PAYLOAD_STORAGE": "payloads",
    "TENANTS": {"acme": {"weight": 20, "concurrency": 10, "max_pending": 1000, "enqueue_rate": RateLimit(1000)}},
    "RETENTION": {
        "rules": [{"outcome": "completed", "queue": "default", "job_type": "billing.pay", "tenant": "acme", "days": 7}],
        "result_days": 30,
        "error_days": 30,
        "audit_days": 365,
        "detach": False,
    },
}
