import pytest

from django_pgbroker.testing import freeze_clock
from tests.outbox.endpoint import serve


@pytest.fixture
def broker_clock(db):
    with freeze_clock() as clock:
        yield clock


@pytest.fixture
def configure(settings):
    """Set the options of the destination "orders"."""

    def configure(**options):
        settings.PGBROKER = {**settings.PGBROKER, "OUTBOX": {"orders": {"timeout": 60, **options}}}

    return configure


@pytest.fixture
def endpoint(configure):
    with serve() as endpoint:
        configure(**endpoint.options)
        yield endpoint
