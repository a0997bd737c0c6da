"""Name error groups by exception and job type."""

from collections.abc import Iterable
from typing import Any

from django.db.models import OuterRef, QuerySet, Subquery

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import ErrorGroup, ErrorGroupMember, JobType

#: A group has a member per tenant, queue and job type. Only this many are read for its name.
_MAX_MEMBERS = 20


def with_job_types(groups: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    """Add the job types that ``str()`` of an error group includes."""
    from django.contrib.postgres.expressions import ArraySubquery

    name = Subquery(JobType.objects.filter(pk=OuterRef("job_type_id")).order_by().values("name"))
    members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("fingerprint"))
    names = members.order_by("tenant_id", "queue_id", "job_type_id").values(name=name)[:_MAX_MEMBERS]
    annotated: QuerySet[Any, Any] = groups.annotate(job_type_names=ArraySubquery(names))
    return annotated


def name_errors(fingerprints: Iterable[Any]) -> dict[Any, str]:
    """Return the names of the groups that exist, by fingerprint."""
    groups = with_job_types(ErrorGroup.objects.filter(pk__in=fingerprints).only("error_class"))
    return {group.pk: str(group) for group in groups}


def parse_fingerprint(text: str) -> int | None:
    """Return the fingerprint, or ``None`` for any other text."""
    try:
        return read_fingerprint(text.strip().removeprefix("#"))
    except InvalidOption:
        return None
