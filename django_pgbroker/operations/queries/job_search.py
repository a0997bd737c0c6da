"""Turn search terms into conditions on live and archived jobs, for the admin and ``pgbroker_jobs``.

Related rows are read with scalar subqueries. PostgreSQL could run a join or ``EXISTS`` over the whole related table.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

from django.db import DataError
from django.db.models import (
    Case,
    Exists,
    F,
    Func,
    OuterRef,
    Q,
    QuerySet,
    Subquery,
    TextField,
    Value,
    When,
)
from django.db.models.functions import Coalesce, Concat
from django.db.models.lookups import IContains, In, IsNull
from psycopg.errors import UntranslatableCharacter

from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.job_search import Term
from django_pgbroker.domain.payload import ENCRYPTED_KEY, FILE_KEY, TYPES_KEY
from django_pgbroker.models import Execution, JobPayload, JobTag, JobType, Queue
from django_pgbroker.models.index_scan import NO_MATCH, IndexScan
from django_pgbroker.models.managers import IndexPrefix
from django_pgbroker.models.sizes import EstimatedSize
from django_pgbroker.operations.queries.argument_search import ArgumentsMatch
from django_pgbroker.registry import registry

type Rows = QuerySet[Any, Any]

NEVER = Q(Value(False))

#: A shorter text, such as an order's number, is in the random IDs of some Celery tasks by chance.
_MIN_TASK_ID = 8


def has_row(rows: Rows) -> Q:
    return Q(IsNull(Subquery(rows.values("job_id")[:1]), False))


def has_tag(tag: str) -> Q:
    return has_row(JobTag.objects.filter(tag=tag, job_id=OuterRef("pk")))


def has_part_of_tag(text: str) -> Q:
    """Match tags that contain the text. If it is a whole tag, ``order:42`` must not also find ``order:421``."""
    is_whole_tag = Exists(JobTag.objects.filter(tag=text))
    tags = JobTag.objects.filter(tag__icontains=text, job_id=OuterRef("pk"))
    return ~Q(is_whole_tag) & has_row(tags.exclude(tag__startswith="celery:") if len(text) < _MIN_TASK_ID else tags)


def _has_part_of_correlation_id(text: str) -> Q:
    """A Celery task's correlation ID is the ID of its root task."""
    condition = Q(correlation_id__icontains=text)
    if len(text) < _MIN_TASK_ID:
        condition &= Q(correlation_id=text) | Q(headers__isnull=True) | ~Q(headers__has_key=CELERY_HEADER)
    return condition


def searchable_arguments(is_live: bool) -> Func:
    """Return the arguments without our own keys, and without sensitive arguments, which may be in plain text."""

    def hidden(*names: str) -> Func:
        keys = map(Value, (ENCRYPTED_KEY, FILE_KEY, TYPES_KEY, *names))
        return Func(*keys, template="ARRAY[%(expressions)s]::text[]", output_field=TextField())

    job_type_id = OuterRef("job_type_id") if is_live else F("job_type_id")
    names_by_secrets: dict[tuple[str, ...], list[str]] = {}
    for each in registry.all():
        if each.sensitive:
            names_by_secrets.setdefault(tuple(sorted(each.sensitive)), []).extend(each.names)
    cases = [
        When(In(job_type_id, Subquery(_job_type_ids(name__in=names))), then=hidden(*secrets))
        for secrets, names in names_by_secrets.items()
    ]
    # Only an object has keys to remove.
    template = "CASE jsonb_typeof({0}) WHEN 'object' THEN {0} ELSE jsonb_build_array({0}) END".format("%(expressions)s")
    arguments = Func("arguments", template=template, output_field=TextField())
    return Func(arguments, Case(*cases, default=hidden()), template="(%(expressions)s)", arg_joiner=" - ")


def _job_type_ids(**lookups: Any) -> Rows:
    """Return a subquery, which runs in the database of the outer query."""
    rows: Rows = JobType.objects.using(None).filter(**lookups).order_by().values("pk")
    return rows


def from_payload(expression: Any, is_live: bool) -> Any:
    """Evaluate an expression on the payload columns, which a live job keeps in another table."""
    return Subquery(JobPayload.objects.filter(pk=OuterRef("pk")).values(value=expression)) if is_live else expression


def arguments_size(is_live: bool) -> Any:
    return from_payload(EstimatedSize("arguments"), is_live)


def attempts() -> Rows:
    """Return the executions of the outer query's job, newest first. The time lets PostgreSQL skip partitions."""
    rows: Rows = Execution.objects.filter(job_id=OuterRef("pk"), finished_at__gte=OuterRef("created_at"))
    return rows.order_by("-lease_token")


def last_error(expression: Any) -> Case:
    """Evaluate an expression on the last failed attempt of a live job."""
    failed = attempts().filter(error_class__isnull=False)
    return Case(When(attempt__gt=0, then=Subquery(failed.values(value=expression)[:1])))


def scan_tag(tag: str, tables: Iterable[tuple[Rows, Any]], limit: int) -> IndexScan:
    """Return a scan of the jobs with a tag. ``tables`` are the rows to look them up in, each with its label."""
    tables = list(tables)
    labels = [Subquery(rows.filter(pk=OuterRef("job_id")).values(label=label)[:1]) for rows, label in tables]
    has_name = IndexPrefix("tag", Value(tag), template="%(expressions)s]::text[])")
    return IndexScan(
        rows=JobTag.objects.using(tables[0][0].db).filter(has_name),
        label=Coalesce(*labels, NO_MATCH),
        limit=limit,
        pinned=["tag"],
        key=["job_id"],
        id_column="job_id",
    )


def is_untranslatable(error: DataError) -> bool:
    """Return whether a search has a character that the database's encoding lacks. No job can contain one."""
    return isinstance(error.__cause__, UntranslatableCharacter)


@dataclass(frozen=True)
class JobSearch:
    """The terms that a job must all match."""

    terms: list[Term]
    can_view_executions: bool

    @property
    def by_id(self) -> "JobSearch | None":
        """The search to try first if this is a single number. If no job has that ID, it is a word like any other."""
        first, *others = self.terms
        is_number = first.job_id is not None and not (others or first.field)
        return replace(self, terms=[first._replace(field="id")]) if is_number else None

    @property
    def indexed_term(self) -> Term | None:
        """The term that an index serves, if there is one."""
        return next((term for field in ("id", "tag") for term in self.terms if term.field == field), None)

    @property
    def indexed_tags(self) -> list[str]:
        """The tags to look up in the index. Any word could be one, but each lookup makes the query longer."""
        terms = [self.indexed_term] if self.indexed_term else self.terms
        return [term.tag for term in terms if term.tag is not None][:2]

    def condition(self, is_live: bool, without_tags: list[str]) -> Q:
        """Match all terms, but leave out jobs with tags that another scan finds."""
        conditions = []
        for term in self.terms:
            condition = self._match_fields(term, is_live)
            conditions.append(
                condition if term.tag is None or term.tag in without_tags else has_tag(term.tag) | condition
            )
        return Q(*conditions, *(~has_tag(tag) for tag in without_tags))

    def _match_fields(self, term: Term, is_live: bool) -> Q:
        error = Concat("error_class", Value(": "), "error_message", output_field=TextField())
        in_arguments = Q(ArgumentsMatch(searchable_arguments(is_live), term))
        has_id = NEVER if term.job_id is None else Q(pk=term.job_id)
        has_type = Q(job_type_id__in=_job_type_ids(name__icontains=term.value))

        def in_error(text: str) -> Q:
            if is_live:
                return Q(IContains(last_error(error), text)) if self.can_view_executions else NEVER
            return Q(error_class__isnull=False) & Q(IContains(error, text))

        def in_payload(condition: Q) -> Q:
            return Q(from_payload(condition, is_live))

        match term.field:
            case "":
                queues = Queue.objects.using(None).filter(name__iexact=term.value.removeprefix("queue:"))
                in_text = in_payload(_has_part_of_correlation_id(term.value) | in_arguments) | in_error(term.value)
                return has_id | has_type | Q(queue_id__in=queues.values("pk")) | in_text | has_part_of_tag(term.value)
            case "argument":
                # With spaces, as in "x = 5", it could be part of an error message.
                as_text = NEVER if term.source.startswith(f"{term.key}=") else in_error(term.source)
                return in_payload(Q(correlation_id=term.source) | in_arguments) | as_text
            case "correlation":
                return in_payload(Q(correlation_id=term.value))
        return {"id": has_id, "type": has_type, "error": in_error(term.value), "tag": NEVER}[term.field]
