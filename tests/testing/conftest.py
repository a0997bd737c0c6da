import pytest

from django_pgbroker.registry import registry


@pytest.fixture(autouse=True)
def own_job_types(monkeypatch):
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))
