"""A project with one schema per tenant."""

import json
import os

SECRET_KEY = "test"
SHARED_APPS = INSTALLED_APPS = [
    "django_tenants",
    "tests.tenant_context.schemas.customers",
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django_pgbroker",
]
TENANT_APPS = ["django.contrib.contenttypes", "django.contrib.auth"]
TENANT_MODEL = "customers.Customer"
TENANT_DOMAIN_MODEL = "customers.Domain"
TENANT_LIMIT_SET_CALLS = True
DATABASES = {"default": {**json.loads(os.environ["SCENARIO_DATABASE"]), "ENGINE": "django_tenants.postgresql_backend"}}
DATABASE_ROUTERS = ["django_tenants.routers.TenantSyncRouter"]
PGBROKER = json.loads(os.environ["SCENARIO_PGBROKER"])
