"""Job types as operators see them: who quarantined which, and why. For ``pgbroker_types`` and ``pgbroker_status``."""

from dataclasses import dataclass
from datetime import datetime

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import UnknownJobType
from django_pgbroker.domain.names import suggest
from django_pgbroker.models import Breaker, JobType
from django_pgbroker.registry import registry


@dataclass(frozen=True, slots=True)
class TypeOverview:
    """One job type.

    ``is_declared`` says whether the code of this process has it; ``breakers`` are the names of those that guard it;
    ``deaths`` are counted since ``deaths_since``.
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
        """Whether claims pass its jobs by."""
        return self.quarantined_at is not None


def list_types(using: str | None = None, *, quarantined_only: bool = False) -> list[TypeOverview]:
    """All job types that the database knows, those in quarantine first, then by name.

    Args:
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.
        quarantined_only: leave out all that are not in quarantine.

    Raises:
        django.db.DatabaseError: the database is away, or the broker's migrations have not run there.
    """
    database = using or current_database()
    guards: dict[int, list[str]] = {}
    for breaker in Breaker.objects.using(database).order_by("name"):
        for type_id in breaker.job_type_ids:
            guards.setdefault(type_id, []).append(breaker.name)
    types = JobType.objects.using(database)
    if quarantined_only:
        types = types.filter(quarantined_at__isnull=False)
    found = [
        TypeOverview(
            id=each.pk,
            name=each.name,
            is_declared=registry.knows(each.name),
            quarantined_at=each.quarantined_at,
            quarantined_by=each.quarantined_by,
            quarantine_reason=each.quarantine_reason,
            deaths=each.death_count,
            deaths_since=each.deaths_since,
            breakers=tuple(guards.get(each.pk, ())),
        )
        for each in types
    ]
    return sorted(found, key=lambda each: (not each.is_quarantined, each.name))


def find_type(name: str, using: str | None = None) -> TypeOverview:
    """The job type of this name.

    Raises:
        UnknownJobType: there is none; the message names similar ones.
        django.db.DatabaseError: as for ``list_types``.
    """
    types = {each.name: each for each in list_types(using)}
    if name not in types:
        raise UnknownJobType(f"Job type {name!r} does not exist in the database. {suggest(name, types)}".rstrip())
    return types[name]
