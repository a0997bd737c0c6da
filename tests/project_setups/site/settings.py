"""The project's settings. Each setup adds what its package's installation guide asks for."""

import os

from tests.worker_processes.settings import *  # noqa: F403
from tests.worker_processes.settings import DATABASES, LOGGING, PGBROKER

SETUP = os.environ["SCENARIO_SETUP"]

INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "tests.project_setups.site"]
MIDDLEWARE = ["tests.project_setups.site.setups.request_middleware"]
ROOT_URLCONF = "tests.project_setups.site.urls"
LOGGING["disable_existing_loggers"] = False
LOGGING["loggers"]["django_pgbroker"]["propagate"] = False
LOGGING["loggers"]["django.request"] = {"handlers": ["console"], "propagate": False}
CELERY_BROKER_URL = "pgbroker://"
PGBROKER["MIDDLEWARE"] = ["tests.project_setups.site.setups.job_middleware"]

if PGBROKER.get("TENANCY"):
    MIDDLEWARE += ["django_pgbroker.middleware.TenantMiddleware"]
    PGBROKER["TENANT_RESOLVER"] = "tests.project_setups.site.setups.tenant_of"

# The site keeps its connection, so that a later request finds whatever an earlier one left in the session.
_database = DATABASES["default"]
_database["CONN_MAX_AGE"] = None

match SETUP:
    case "pgbouncer_session":
        _database["DISABLE_SERVER_SIDE_CURSORS"] = False
        # Without notifications, the workers would miss the redrive.
        PGBROKER |= {"POLL_MIN_SECONDS": 60, "POLL_MAX_SECONDS": 60}
    case "pool":
        _database |= {"CONN_MAX_AGE": 0, "OPTIONS": {"pool": {"min_size": 2, "max_size": 4}}}
    case "server_side_binding":
        _database["OPTIONS"] = {"server_side_binding": True}
    case "pghistory" | "pgtrigger":
        INSTALLED_APPS += ["pgtrigger", "pghistory"] if SETUP == "pghistory" else ["pgtrigger"]
        PGTRIGGER_INSTALL_ON_MIGRATE = True
        PGTRIGGER_MIGRATIONS = False
    case "cachalot":
        INSTALLED_APPS += ["cachalot"]
        CACHES = {
            "default": {
                "BACKEND": "django.core.cache.backends.filebased.FileBasedCache",
                "LOCATION": os.environ["SCENARIO_CACHE"],
            }
        }
    case "silk":
        INSTALLED_APPS += ["silk"]
        MIDDLEWARE.insert(0, "silk.middleware.SilkyMiddleware")
    case "debug_toolbar":
        DEBUG = True
        INSTALLED_APPS += ["django.contrib.staticfiles", "debug_toolbar"]
        MIDDLEWARE.insert(0, "debug_toolbar.middleware.DebugToolbarMiddleware")
        TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
        INTERNAL_IPS = ["127.0.0.1"]
    case "sqlcommenter":
        MIDDLEWARE.insert(0, "opentelemetry.instrumentation.django.middleware.sqlcommenter_middleware.SqlCommenter")
