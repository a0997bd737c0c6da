"""Settings of the shop project."""

import json
import os

SECRET_KEY = "for-tests-only"
TIME_ZONE = "UTC"
INSTALLED_APPS = [
    "django.contrib.admin",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "admin_extra_buttons",
    "django_pgbroker",
    "shop",
]
# The admin is inspected but never served, so it needs no templates or middleware.
SILENCED_SYSTEM_CHECKS = ["admin.E403", "admin.E406", "admin.E408", "admin.E409", "admin.E410"]
DATABASES = {"default": json.loads(os.environ["SHOP_DATABASE"])}
PGBROKER = {"LEASE_SECONDS": 600, "HEARTBEAT_SECONDS": 4, "POLL_MAX_SECONDS": 0.1}
LOGGING = {
    "version": 1,
    "formatters": {"plain": {"format": "%(levelname)s %(message)s"}},
    "handlers": {"console": {"class": "logging.StreamHandler", "formatter": "plain"}},
    "loggers": {"django_pgbroker": {"handlers": ["console"], "level": "INFO"}},
}
