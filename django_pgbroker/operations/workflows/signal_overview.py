"""List awaited and sent workflow signals, and send one on behalf of an operator."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import ActionRefused, InvalidOption
from django_pgbroker.domain.names import DEFAULT_TENANT, suggest
from django_pgbroker.domain.validation import describe_time, read_required_text
from django_pgbroker.models import JobDependency, Signal, Tenant
from django_pgbroker.models.sizes import without_values
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.page_values import load_page
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.workflows.signals import send_signal
from django_pgbroker.store.workflows.signals import find_awaited_signals

#: The limit for counting the jobs that wait for one signal.
MAX_COUNTED = 1_000

#: The maximum number of awaited signals to list.
MAX_AWAITED = 100


@dataclass(frozen=True, slots=True)
class Awaited:
    """A signal that jobs are waiting for, with their number (up to ``MAX_COUNTED``) and their earliest deadline."""

    name: str
    tenant: str
    jobs: int
    deadline_at: datetime | None
    #: The shortest relative deadline that hasn't started.
    unstarted_seconds: float | None = None

    @property
    def count(self) -> str:
        """The formatted number of jobs."""
        return f"{self.jobs:,}{'+' if self.jobs == MAX_COUNTED else ''}"


@dataclass(frozen=True, slots=True)
class AwaitedSignals:
    """The first ``MAX_AWAITED`` awaited signals, ordered by tenant and name."""

    signals: tuple[Awaited, ...]
    has_more: bool


def list_awaited_signals(using: str | None = None) -> AwaitedSignals:
    gateway = open_caller_gateway(using or current_database())
    found = find_awaited_signals(gateway, MAX_AWAITED + 1, MAX_COUNTED)
    shown = tuple(
        Awaited(each.name, each.tenant, each.jobs, each.deadline_at, each.unstarted_seconds)
        for each in found[:MAX_AWAITED]
    )
    return AwaitedSignals(shown, has_more=len(found) > MAX_AWAITED)


def is_awaited(name: str, tenant: str, using: str) -> bool:
    """Return whether any job of the tenant is waiting for the signal."""
    waiting = JobDependency.objects.using(using).filter(satisfied=False, failed_at__isnull=True)
    return waiting.filter(tenant__name=tenant, signal=read_required_text("The signal name", name)).exists()


def list_sent_signals(
    *, before: int | None = None, limit: int = 100, using: str | None = None, with_payloads: bool = True
) -> Page:
    """Return one page of ``Signal`` rows, newest first. Large payloads make it shorter."""
    signals = Signal.objects.using(using or current_database())
    listed = signals.select_related("tenant")
    listed = without_values(listed, "payload") if with_payloads else listed.defer("payload")
    page = read_page(signals, listed, before=before, limit=limit, is_indexed=True)
    return load_page(signals, page, "payload") if with_payloads else page


def check_tenant(name: str, using: str | None = None) -> str:
    """Raise ``InvalidOption`` for an unknown tenant, which sending a signal would otherwise create."""
    names = Tenant.objects.using(using or current_database())
    if name != DEFAULT_TENANT and not names.filter(name=name).exists():
        hint = suggest(name, names.values_list("name", flat=True))
        raise InvalidOption(f"Unknown tenant {name!r}. {hint}".rstrip())
    return name


def send_new_signal(name: str, *, tenant: str = DEFAULT_TENANT, using: str | None = None, **options: Any) -> None:
    """Call ``send_signal()`` for an operator.

    Raises:
        ActionRefused: The signal was already sent. The message says when and by whom.
    """
    if send_signal(name, tenant=tenant, using=using, **options):
        return
    signals = Signal.objects.using(using or current_database())
    sent = signals.defer("payload").filter(name=name, tenant__name=tenant).first()
    when = f" at {describe_time(sent.sent_at)} by {sent.sent_by or 'code'}" if sent else ""
    raise ActionRefused(
        f"Signal {name!r} was already sent{when}. A signal can be sent only once, so its original payload was kept."
    )
