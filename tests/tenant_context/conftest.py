import pytest
from django.db import connection

from tests.worker.handlers import declare, gate
from tests.worker.workers import QUICK, run_until_empty, start

__all__ = ["declare", "gate", "run_until_empty", "start"]

SETTING = "select coalesce(current_setting('pgbroker.tenant', true), '')"


@pytest.fixture(autouse=True)
def tenancy(settings, broker_database):
    settings.PGBROKER = {**QUICK, "TENANCY": True}


def read_setting(wrapper=connection):
    with wrapper.cursor() as cursor:
        cursor.execute(SETTING)
        return cursor.fetchone()[0]
