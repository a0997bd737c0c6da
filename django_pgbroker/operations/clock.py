"""Read the database's clock, which all job timestamps use."""

from datetime import datetime

from django_pgbroker.models import Tenant
from django_pgbroker.models.clock import Clock


def read_clock(using: str) -> datetime:
    """Return the database's current time."""
    # The ORM needs a table to evaluate an expression, and the default tenant always exists.
    now: datetime = Tenant.objects.using(using).values_list(Clock(), flat=True)[:1].get()
    return now
