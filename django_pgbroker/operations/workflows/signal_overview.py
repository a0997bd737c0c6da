"""Signals as operators see them: those that jobs wait for, and those that were sent. For commands and screens."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import InvalidOption, VerbRefused
from django_pgbroker.domain.names import DEFAULT_TENANT, suggest
from django_pgbroker.domain.options import read_required_text
from django_pgbroker.models import JobDependency, Signal, Tenant
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.workflows.send_signal import send_signal
from django_pgbroker.store.workflows.signals import find_awaited_signals

#: Jobs that wait for one signal are counted up to here.
MAX_COUNTED = 1_000

#: So many awaited signals are read.
MAX_AWAITED = 100


@dataclass(frozen=True, slots=True)
class Awaited:
    """A signal that jobs wait for.

    Args:
        name: of the signal.
        tenant: whose jobs.
        jobs: how many wait, up to ``MAX_COUNTED``.
        deadline_at: the nearest one among them.
    """

    name: str
    tenant: str
    jobs: int
    deadline_at: datetime | None

    @property
    def count(self) -> str:
        """How many wait, in words."""
        return f"{self.jobs:,}{'+' if self.jobs == MAX_COUNTED else ''}"


@dataclass(frozen=True, slots=True)
class AwaitedSignals:
    """The first ``MAX_AWAITED`` of them by tenant and name, and whether there are more."""

    signals: tuple[Awaited, ...]
    has_more: bool


def list_awaited_signals(using: str | None = None) -> AwaitedSignals:
    """The signals that jobs wait for.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway = open_caller_gateway(using or current_database())
    found = find_awaited_signals(gateway, MAX_AWAITED + 1, MAX_COUNTED)
    shown = tuple(Awaited(each.name, each.tenant, each.jobs, each.deadline_at) for each in found[:MAX_AWAITED])
    return AwaitedSignals(shown, has_more=len(found) > MAX_AWAITED)


def is_awaited(name: str, tenant: str, using: str) -> bool:
    """Whether a job of this tenant waits for the signal.

    Raises:
        InvalidOption: no signal can be called so.
        django.db.DatabaseError: as the server answered.
    """
    waiting = JobDependency.objects.using(using).filter(satisfied=False, failed_at__isnull=True)
    return waiting.filter(tenant__name=tenant, signal=read_required_text("The signal name", name)).exists()


def list_sent_signals(*, before: int | None = None, limit: int = 100, using: str | None = None) -> Page:
    """One page of the signals that were sent, the latest first: ``Signal`` rows with their tenants.

    Args:
        before: only signals with a lower id, as ``next_before`` of the page before.
        limit: signals on a page.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    signals = Signal.objects.using(using or current_database())
    return read_page(signals, signals.select_related("tenant"), before=before, limit=limit, is_served=True)


def check_tenant(name: str, using: str | None = None) -> str:
    """A tenant that exists: to send a signal to another one would make it.

    Raises:
        InvalidOption: there is none of this name.
        django.db.DatabaseError: as the server answered.
    """
    names = Tenant.objects.using(using or current_database())
    if name != DEFAULT_TENANT and not names.filter(name=name).exists():
        near = suggest(name, names.values_list("name", flat=True))
        raise InvalidOption(f"Unknown tenant {name!r}. {near}".rstrip())
    return name


def send_new_signal(name: str, *, tenant: str = DEFAULT_TENANT, using: str | None = None, **options: Any) -> None:
    """Call ``send_signal()`` for an operator.

    Raises:
        VerbRefused: The signal was already sent. The message says when and by whom.
    """
    if send_signal(name, tenant=tenant, using=using, **options):
        return
    signals = Signal.objects.using(using or current_database())
    sent = signals.defer("payload").filter(name=name, tenant__name=tenant).first()
    when = f" at {sent.sent_at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC by {sent.sent_by or 'code'}" if sent else ""
    raise VerbRefused(
        f"Signal {name!r} was already sent{when}. A signal can be sent only once, so its original payload was kept."
    )
