import pytest

from tests.http_api.api import configure
from tests.worker.handlers import declare

__all__ = ["declare"]


@pytest.fixture
def add(declare, settings):
    """A job type that the API can reach."""
    configure(settings, "add")

    @declare(max_attempts=1)
    def add(ctx, left: int, right: int = 1):
        ctx.progress(1, 4, "adding")
        if left < 0:
            raise ValueError("hunter2")
        return left + right

    return add
