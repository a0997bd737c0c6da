"""Values keep their types and order in a second database, also when their job is forwarded."""

from random import Random

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command
from django.db import transaction

from django_pgbroker import clone_job, redrive_jobs
from django_pgbroker.testing import run_jobs
from tests.multiple_databases.conftest import MAPPED
from tests.typed_arguments.random_values import Known, describe, make_value
from tests.typed_arguments.relay.scenario import each_size, relay
from tests.worker_processes.processes import database_of_this_run


@pytest.mark.slow
@each_size
def test_values_reach_a_tenants_jobs_in_another_database(jobs_database_name, names):
    default = database_of_this_run()
    databases = {"default": default, "jobs": {**default, "NAME": jobs_database_name}}
    relay(names, databases, {"QUEUE_DATABASES": {"reports": "jobs"}, "TENANCY": True})


@pytest.mark.parametrize("size", [0, 70_000], ids=["row", "file"])
@pytest.mark.parametrize("copy", ["forward", "reencrypt", "clone", "redrive"])
def test_a_copy_of_a_job_has_the_same_arguments(declare, settings, tmp_path, copy, size):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    new, old = (Fernet.generate_key().decode() for _ in range(2))
    settings.PGBROKER = {**MAPPED, "PAYLOAD_STORAGE": "payloads", "ENCRYPTION_KEYS": [old]}
    values, seen = [make_value(Random(seed)) for seed in range(20)], []
    keywords = {"surname": values, "email": "x" * size, "id": 7}

    @declare(queue="reports", sensitive=["card"], max_attempts=1)
    def bill(card: Known, **context):
        seen.append(describe([card, context]))
        raise ValueError

    with transaction.atomic():
        handle = bill.enqueue(values, **keywords)
    if copy == "reencrypt":
        settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": [new, old]}
        call_command("pgbroker_reencrypt")
        settings.PGBROKER = {**settings.PGBROKER, "ENCRYPTION_KEYS": [new]}
    run_jobs(raise_errors=False)
    if action := {"clone": clone_job, "redrive": redrive_jobs}.get(copy):
        action(handle.id, actor="ops")
        run_jobs(raise_errors=False)

    assert seen == [describe([values, keywords])] * (2 if action else 1)
