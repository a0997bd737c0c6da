"""List job types with their quarantine status and circuit breakers."""

from dataclasses import dataclass
from datetime import datetime

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import UnknownJobType
from django_pgbroker.domain.names import suggest
from django_pgbroker.models import Breaker, JobType
from django_pgbroker.registry import registry


@dataclass(frozen=True, slots=True)
class TypeOverview:
    """A job type that is stored in the database.

    Attributes:
        is_declared: Whether it is registered in this process.
        deaths: The number of worker crashes since ``deaths_since``.
        breakers: The names of the circuit breakers that apply to it.
    """

    id: int
    name: str
    is_declared: bool
    quarantined_at: datetime | None
    quarantined_by: str | None
    quarantine_reason: str | None
    deaths: int
    deaths_since: datetime | None
    breakers: tuple[str, ...]

    @property
    def is_quarantined(self) -> bool:
        return self.quarantined_at is not None


def list_types(using: str | None = None, *, quarantined_only: bool = False) -> list[TypeOverview]:
    """Return the job types in the database, quarantined types first, then by name."""
    database = using or current_database()
    breaker_names: dict[int, list[str]] = {}
    for breaker in Breaker.objects.using(database).order_by("name"):
        for type_id in breaker.job_type_ids:
            breaker_names.setdefault(type_id, []).append(breaker.name)
    types = JobType.objects.using(database)
    if quarantined_only:
        types = types.filter(quarantined_at__isnull=False)
    overviews = [
        TypeOverview(
            id=each.pk,
            name=each.name,
            is_declared=registry.knows(each.name),
            quarantined_at=each.quarantined_at,
            quarantined_by=each.quarantined_by,
            quarantine_reason=each.quarantine_reason,
            deaths=each.death_count,
            deaths_since=each.deaths_since,
            breakers=tuple(breaker_names.get(each.pk, ())),
        )
        for each in types
    ]
    return sorted(overviews, key=lambda each: (not each.is_quarantined, each.name))


def find_type(name: str, using: str | None = None) -> TypeOverview:
    """Return one job type, or raise ``UnknownJobType`` with a suggestion of similar names."""
    types = {each.name: each for each in list_types(using)}
    if name not in types:
        raise UnknownJobType(f"Job type {name!r} does not exist in the database. {suggest(name, types)}".rstrip())
    return types[name]
