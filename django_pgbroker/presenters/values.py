"""The building blocks of detail pages: sections, tables and the typed values in them.

Besides the classes here, a value can be a string, an integer (a count), a ``datetime``, a ``timedelta`` or ``None``.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from typing import TYPE_CHECKING, Any, NamedTuple

from django.utils.translation import gettext as _

from django_pgbroker.domain.formatting import short_class_name
from django_pgbroker.domain.states import name_state
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.presenters.text import job_label, run_group_label

if TYPE_CHECKING:
    from django_pgbroker.operations.schedules.history import RunOverview

type Field = tuple[str, Any]


class Label(NamedTuple):
    """The ``label`` of an enum member. The admin translates it."""

    label: str


class Badge(NamedTuple):
    """A state. It has its own colour, or that of the state named by ``tone``. Never pass stored text."""

    label: str
    tone: str = ""


class Styled(NamedTuple):
    """Styled text: a dotted ``name``, ``code``, a ``note``, or an ``excerpt`` or ``json`` cut to one line."""

    style: str
    text: str


class Link(NamedTuple):
    """A link to an admin page. Commands print ``plain``, if given, instead of ``text``."""

    model: str
    pk: object
    text: str
    plain: str = ""


class ListLink(NamedTuple):
    """A link to a filtered admin list. Commands print only ``plain``."""

    model: str
    filters: Mapping[str, object]
    text: str
    plain: str = ""
    permission: str = ""


class Bar(NamedTuple):
    """A progress bar. With ``counts``, the admin draws one segment per outcome."""

    percent: float
    counts: GroupCounts | None = None


class ExactTime(NamedTuple):
    """A time shown both exactly and relative to now, or in the admin with the local time in ``zone``."""

    at: datetime
    zone: tzinfo | None = None


class LocalTime(NamedTuple):
    at: datetime


class SendSignal(NamedTuple):
    """A button that sends a signal, for admin users who have permission."""

    name: str
    tenant: str


class Joined(NamedTuple):
    separator: str
    parts: Sequence[Any]


@dataclass(frozen=True)
class Table:
    """Rows of values.

    Attributes:
        names: The commands' comma-separated column names, with ``_`` for a space. Scripts read them, so only append.
        full_width: Whether a terminal shows long cells in full.
    """

    headings: Sequence[str]
    rows: Sequence[Sequence[Any]]
    names: str = ""
    full_width: bool = False


@dataclass(frozen=True)
class Section:
    """One titled part of a detail page. A section without content is not rendered.

    Attributes:
        is_prose: Whether ``text`` may be wrapped.
        tone: ``amber`` or ``red`` for a warning.
        permission: The codename of the permission that an admin user needs to see the section.
    """

    title: str
    facts: Sequence[Field] = ()
    text: str | None = None
    table: Table | None = None
    drawing: Any = None
    remark: Any = ""
    is_prose: bool = False
    tone: str = ""
    permission: str = ""

    @property
    def is_empty(self) -> bool:
        return not (self.facts or self.text or (self.table and self.table.rows) or self.drawing or self.remark)


def optional(*fields: Field) -> list[Field]:
    """Return the fields that have a value. Other fields are shown as a dash in the admin when they are empty."""
    return [(label, value) for label, value in fields if value not in (None, "")]


def joined(separator: str, parts: Iterable[Any]) -> Joined | None:
    present = [part for part in parts if part]
    return Joined(separator, present) if present else None


def name(text: str | None) -> Styled | None:
    """Style a dotted name, such as that of a job type or an exception class."""
    return Styled("name", text) if text else None


def job_badge(job: Any) -> Badge:
    label = name_state(job)
    return Badge(label, "lost" if label == "awaiting_recovery" else "")


def job_link(job_id: int | None, model: str = "job", *, is_id_column: bool = False) -> Link | None:
    return Link(model, job_id, job_label(job_id), str(job_id) if is_id_column else "") if job_id else None


def named_link(model: str, row: Any) -> Link | None:
    return Link(model, row.pk, row.name) if row else None


def error_excerpt(error_class: str | None, message: str | None) -> Styled | None:
    text = ": ".join(filter(None, (short_class_name(error_class), message)))
    return Styled("excerpt", text) if text else None


def without_repeats(errors: Iterable[Any], previous: Any = None) -> list[Any]:
    """Replace each error that is the same as the one before it. ``previous`` is the error above the first."""
    result = []
    for error in errors:
        result.append(_("Same error as above") if error and error == previous else error)
        previous = error or previous
    return result


def unless_quoted(message: str | None, shown: str | None) -> str | None:
    """Return a message, unless it is part of other text that the page shows, such as a traceback."""
    return None if message and message in (shown or "") else message


def operator_decision(
    title: str, when: datetime | None, actor: str | None, reason: str | None, tone: str = ""
) -> Section:
    """Return a section with the actor who muted, quarantined or disabled an object. It is empty without ``when``."""
    return Section(title, [(_("Since"), when), (_("By"), actor), (_("Reason"), reason)] if when else (), tone=tone)


def limit_remark(rows: Sequence[Any], limit: int) -> str:
    """Return the remark for a table that has reached its row limit, or an empty string."""
    return _("Showing the first %(count)s.") % {"count": limit} if len(rows) == limit else ""


_SCHEDULE_TONES = {
    "enabled": "active", "disabled": "paused", "late": "expired", "failing": "failed", "removed": "paused",
    "missed": "expired", "skipped": "parked", "open": "running",
}  # fmt: skip


def schedule_badge(label: str) -> Badge:
    """Return the status of a schedule or the outcome of an occurrence."""
    return Badge(label, _SCHEDULE_TONES.get(label, ""))


def created_link(occurrence: "RunOverview") -> Link | None:
    """Return the job or run group that an occurrence created."""
    if (group_id := occurrence.run.run_group_id) and not occurrence.run.job_id:
        return Link("rungroup", group_id, run_group_label(group_id))
    return job_link(occurrence.run.job_id)


def creation_delay(occurrence: "RunOverview") -> timedelta | None:
    return occurrence.latency if created_link(occurrence) else None


def describe_missed_occurrences(occurrence: "RunOverview") -> str | None:
    return None if occurrence.missed is None else str(occurrence.missed)
