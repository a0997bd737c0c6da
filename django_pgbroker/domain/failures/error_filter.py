"""``ErrorFilter``, which selects the error groups to list."""

from dataclasses import dataclass
from datetime import datetime

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.validation import make_fields_plain, read_text, read_time


@dataclass(frozen=True)
class ErrorFilter:
    """Select error groups for `list_errors()`.

    A group must match every condition you set. An empty filter matches all groups.

    Attributes:
        queue: Only groups with errors in this queue.
        job_type: Only groups with errors of this job type.
        tenant: Only groups with errors of this tenant.
        dead: `True` for groups with dead letters, `False` for groups without.
        muted: `True` for muted groups, `False` for the others.
        quarantined: `True` for quarantined groups, `False` for the others.
        text: Text that the latest message contains, case-insensitive, up to 200 characters.
        since: Only groups last seen at or after this datetime.

    Raises:
        InvalidOption: A value is invalid.
        InvalidName: A queue, job type or tenant name is invalid.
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
        make_fields_plain(self)
        self.as_job_filter()
        for name in ("dead", "muted", "quarantined"):
            if not isinstance(getattr(self, name), bool | None):
                raise InvalidOption(f"{name} must be True, False or None, got {show_value(getattr(self, name))}.")
        read_text("text", self.text)
        if self.since is not None:
            object.__setattr__(self, "since", read_time("since", self.since))

    def as_job_filter(self) -> JobFilter:
        """Return a `JobFilter` with the same queue, job type and tenant."""
        return JobFilter(queue=self.queue, job_type=self.job_type, tenant=self.tenant)

    @property
    def is_narrow(self) -> bool:
        """Whether the filter has a condition that cannot use an index."""
        given = (self.queue, self.job_type, self.tenant, self.muted, self.quarantined, self.text)
        return any(value is not None for value in given) or self.dead is False


EVERY_ERROR = ErrorFilter()
