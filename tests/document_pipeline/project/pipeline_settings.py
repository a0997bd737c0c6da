"""The default settings, with the fair queue that the page recommends."""

import json
import os

SECRET_KEY = "tests"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "library"]
DATABASES = {"default": json.loads(os.environ["SCENARIO_DATABASE"])}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
EMAIL_BACKEND = "django.core.mail.backends.dummy.EmailBackend"
MODEL_URL = os.environ["MODEL_URL"]
PGBROKER = {"QUEUES": {"default": {"fair": True}}}
