"""What a page showed, which its form posts back so that the action covers nothing newer."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from hashlib import sha256
from typing import Any, Self

from django.core.signing import BadSignature, Signer
from django.http import HttpRequest
from django.utils.html import format_html
from django.utils.translation import gettext as _

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import PgbrokerError

SHOWN = "_shown"


class Outdated(PgbrokerError):
    """An action's objects have changed since its page was opened."""


@dataclass(frozen=True)
class Shown:
    """The content of the hidden field.

    Attributes:
        versions: A hash of ``Action.version`` for each object, by primary key.
        matches: The jobs that matched a filter, from ``select_matches()``.
        at: The database's time, for an action that takes a cutoff.
    """

    versions: Mapping[str, str] = field(default_factory=dict)
    matches: Sequence[Any] | None = None
    at: str | None = None

    @classmethod
    def read(cls, request: HttpRequest) -> Self:
        """Return what the request posted, or raise ``Outdated`` if that is unreadable."""
        try:
            return cls(**_signer().unsign_object(request.POST[SHOWN])) if SHOWN in request.POST else cls()
        except BadSignature:
            raise Outdated(_("Nothing was changed, because the page was outdated. Try again.")) from None

    def as_input(self) -> str:
        value = _signer().sign_object(asdict(self), compress=True)
        return format_html('<input type="hidden" name="{}" value="{}">', SHOWN, value) if self != Shown() else ""

    def check(self, model_admin: Any, action: Action, rows: Sequence[Any], current: Sequence[Any]) -> None:
        """Raise ``Outdated`` if one of ``rows`` differs from the page. ``current`` has their latest values."""
        versions = hash_versions(model_admin, action, current)
        for row in rows:
            if (version := self.versions.get(str(row.pk))) not in {None, versions.get(str(row.pk), version)}:
                message = _("Nothing was changed, because %(target)s has changed since you opened the page.")
                message = f"{message} {_('Check it, and try again.')}"
                raise Outdated(message % {"target": model_admin.describe_row(row)})

    @contextmanager
    def unchanged(self, model_admin: Any, action: Action, rows: Sequence[Any]) -> Iterator[None]:
        """Like ``check()``, but keep the rows locked during the block."""
        from django_pgbroker.operations.actions.runner import locking_rows

        if not self.versions:
            yield
            return
        wanted = model_admin.model._base_manager.filter(pk__in=[row.pk for row in rows])
        with locking_rows(wanted.defer(*model_admin.list_defer) if model_admin.states else wanted) as current:
            self.check(model_admin, action, rows, current)
            yield


def hash_versions(model_admin: Any, action: Action, rows: Sequence[Any]) -> dict[str, str]:
    """Return the value for ``Shown.versions``."""
    if action.version is None:
        return {}
    return {str(row.pk): sha256(repr(model_admin.get_version(action, row)).encode()).hexdigest()[:16] for row in rows}


def _signer() -> Signer:
    return Signer(salt=__name__)
