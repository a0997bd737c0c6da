"""The shop's settings, with Celery, alerts, a bounded queue and a history quota."""

from celery.schedules import crontab
from shop.settings import *  # noqa: F403
from shop.settings import INSTALLED_APPS, PGBROKER

INSTALLED_APPS = [*INSTALLED_APPS[:-1], "mailroom"]
CELERY_BROKER_URL = "pgbroker://"
CELERY_RESULT_BACKEND = "file://."
CELERY_WORKER_POOL = "threads"
CELERY_BEAT_SCHEDULE = {
    "leap day": {"task": "echo", "args": ["periodic"], "schedule": crontab(0, 0, day_of_month=29, month_of_year=2)}
}
PGBROKER |= {
    "CELERY_BEAT": True,
    "ALERTS": {
        "recipients": ["ada@example.com"],
        "mailer": "mailroom.mail.Backend",
        "exclude": ["no_workers", "unserved_queue", "unknown_type"],  # They depend on how long the test takes.
    },
    "QUEUES": {"default": {}, "other": {}, "print": {"max_pending": 2}},
    "TENANTS": {"*": {"max_history_jobs": 1}, "default": {"max_history_jobs": 1000}},
}
