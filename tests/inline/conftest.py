import pytest

from django_pgbroker.inline.memory import forget_all
from django_pgbroker.registry import registry


@pytest.fixture(autouse=True)
def own_job_types(monkeypatch):
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))


@pytest.fixture
def inline(settings):
    """Turn inline mode on. Call the fixture to add settings."""

    def configure(**more):
        settings.PGBROKER = {"INLINE": True, **more}

    configure()
    yield configure
    forget_all()
