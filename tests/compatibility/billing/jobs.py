"""Job handlers. Tests control them by creating files in the working directory."""

import time
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

from django_pgbroker import Concurrency, Constant, Debounce, RateLimit, Unique, job


@dataclass
class Line:
    sku: str
    price: Decimal


@job("billing.invoice")
def invoice(lines: list[Line], value):
    return lines, value


@job("billing.charge", sensitive=["card"], max_attempts=1)
def charge(card, needs_fix=False):
    if needs_fix and not Path("fixed").exists():
        raise ValueError("broken")
    return card[-4:]


@job("billing.report", queue="reports")
def report(amount: Decimal):
    return amount


@job("billing.book", sequence_key="account:{account}")
def book(account):
    """Return how many jobs of this account have run before."""
    with Path(f"booked-{account}").open("a") as file:
        return file.tell() + file.write(".") - 1


@job("billing.export", concurrency=Concurrency(1, key="{account}"), retry=Constant(0))
def export(account):
    """Hold the account's slot until its file exists."""
    while not Path(f"release-{account}").exists():
        time.sleep(0.02)
    return account


@job("billing.notify", rate_limit=RateLimit(1, per=60, name="mail", key="{account}"))
def notify(account):
    return account


@job("billing.sync", unique=True)
def sync(value, page=1):
    return value


@job("billing.settle", unique=True)
def settle(account: UUID, amount: Decimal | None, at: datetime, lines: list[Line]): ...


@job("billing.refresh", unique=Unique(key="{value}", period=3600))
def refresh(value):
    return value


@job("billing.index", debounce=Debounce(3600, key="{account}"))
def index(account):
    return account


@job("billing.pay")
def pay(value):
    return value
