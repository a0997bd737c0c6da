"""Each process gets its login, its name and the version of its code from the environment."""

import json
import os

SECRET_KEY = "drill"
USE_TZ = True
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "fleet"]
DATABASES = {"default": json.loads(os.environ["DATABASE"])}
CELERY_BROKER_URL = "pgbroker://"
CELERY_WORKER_PROC_ALIVE_TIMEOUT = 60
PGBROKER = {
    "ALERTS": {"recipients": ["ops@example.com"], "mailer": "fleet.mail.Backend"},
    **json.loads(os.environ.get("PGBROKER", "{}")),
}
