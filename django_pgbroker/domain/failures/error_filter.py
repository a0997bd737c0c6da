"""Which groups of errors a list is to show. Made by callers, commands and screens."""

from dataclasses import dataclass
from datetime import datetime

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.options import read_text, read_time


@dataclass(frozen=True)
class ErrorFilter:
    """All that is given must hold; nothing given means every group.

    Args:
        queue, job_type, tenant: exact names; a group with errors of that one.
        dead: True for groups with dead letters, False for those without.
        muted, quarantined: True for such groups, False for the others.
        text: contained in the latest message, in whatever case; up to 200 characters.
        since: seen then or later; aware.
    """

    queue: str | None = None
    job_type: str | None = None
    tenant: str | None = None
    dead: bool | None = None
    muted: bool | None = None
    quarantined: bool | None = None
    text: str | None = None
    since: datetime | None = None

    def __post_init__(self) -> None:
        """Check all values.

        Raises:
            InvalidOption: a naive time, a text that cannot be shown, a switch that is none.
            InvalidName: a name that no queue, job type or tenant can have.
        """
        self.as_job_filter()
        for name in ("dead", "muted", "quarantined"):
            if not isinstance(getattr(self, name), bool | None):
                raise InvalidOption(f"{name} must be True, False or None, not {show_value(getattr(self, name))}")
        read_text("text", self.text)
        if self.since is not None:
            read_time("since", self.since)

    def as_job_filter(self) -> JobFilter:
        """The names alone, for the jobs behind them.

        Raises:
            InvalidName: a name that no queue, job type or tenant can have.
        """
        return JobFilter(queue=self.queue, job_type=self.job_type, tenant=self.tenant)

    @property
    def is_narrow(self) -> bool:
        """Whether it asks for what no index finds."""
        given = (self.queue, self.job_type, self.tenant, self.muted, self.quarantined, self.text)
        return any(value is not None for value in given) or self.dead is False


EVERY_ERROR = ErrorFilter()
