import logging

import pytest

from django_pgbroker import job
from django_pgbroker.registry import registry
from tests.sensitive_arguments.keys import MARKER, OLD
from tests.sensitive_arguments.leaks import find_leaks
from tests.worker.handlers import gate
from tests.worker.workers import QUICK, run_until_empty, start

__all__ = ["gate", "run_until_empty", "start"]


@pytest.fixture(autouse=True)
def configure(settings, tmp_path, monkeypatch):
    def configure(**changes):
        settings.PGBROKER = {**settings.PGBROKER, **changes}

    monkeypatch.setattr(registry, "_by_name", {})
    files = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": files}
    settings.PGBROKER = {**QUICK, "ENCRYPTION_KEYS": [OLD], "PAYLOAD_STORAGE": "payloads", "PAYLOAD_LIMIT_BYTES": 1000}
    return configure


@pytest.fixture
def no_leaks(broker_database, tmp_path, caplog):
    """After the test, the marker and the key must be in no table, file or log record."""
    caplog.set_level(logging.DEBUG)
    yield
    assert find_leaks(tmp_path) == []
    formatter = logging.Formatter()
    for record in caplog.get_records("call"):
        text = f"{vars(record)} {record.exc_info and formatter.formatException(record.exc_info)}"
        assert MARKER[:6] not in text
        assert OLD not in text


@pytest.fixture
def seen():
    return []


@pytest.fixture
def declare(seen):
    """Declare or replace the job type shop.charge."""

    def charge(order: int, card: str, note: str = ""):
        seen.append(card)

    def declare(handler=charge, **options):
        if registry.knows("shop.charge"):
            registry.forget("shop.charge")
        return job("shop.charge", **{"sensitive": ["card"], **options})(handler)

    return declare
