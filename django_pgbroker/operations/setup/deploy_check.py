"""Check that stored jobs and schedules can run with the code of this process."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from django.db.models import F, OuterRef, QuerySet, Subquery, TextField
from django.db.models.fields.json import KeyTransform
from django.db.models.functions import Cast

from django_pgbroker.domain.batches import split_keys
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.internal_headers import FORWARD_HEADER
from django_pgbroker.domain.redaction import redact
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.text import abridge
from django_pgbroker.domain.wrappers import inspect_signature
from django_pgbroker.models import DeadLetter, Job, JobPayload, Schedule
from django_pgbroker.models.sizes import EstimatedSize
from django_pgbroker.operations.schedules.occurrences import check_target
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.hidden_arguments import watch_text
from django_pgbroker.runtime.payloads import load_arguments
from django_pgbroker.runtime.redaction import redacting

_BATCH = 500
_EXAMPLES = 5
#: The maximum number of distinct messages per job type and level. A message can contain a job's own values.
_MAX_MESSAGES = 10


@dataclass
class Problem:
    """An error or a warning for a schedule, or for ``count`` jobs of one type. ``job_ids`` has the first few."""

    level: str
    message: str
    job_type: str | None = None
    schedule: str | None = None
    count: int = 0
    job_ids: list[int] = field(default_factory=list)


@dataclass
class CheckReport:
    """The numbers of jobs and schedules that were checked, and their problems."""

    jobs: int = 0
    schedules: int = 0
    problems: list[Problem] = field(default_factory=list)


def check_stored(alias: str, *, dead_letters: bool = False) -> CheckReport:
    """Check all unfinished jobs and the schedules that are not declared in code. Nothing is changed or locked."""
    report = CheckReport()
    groups: dict[tuple[str, str], dict[str, Problem]] = {}
    for job_id, name, version, text, tenant in _read_jobs(alias, dead_letters):
        report.jobs += 1
        for level, message in _check_job(name, version, text, tenant):
            by_message = groups.setdefault((level, name), {})
            text_shown = message if message in by_message or len(by_message) < _MAX_MESSAGES else "Other problems."
            problem = by_message.setdefault(text_shown, Problem(level, text_shown, job_type=name))
            problem.count += 1
            problem.job_ids = [*problem.job_ids, job_id][:_EXAMPLES]
    report.problems = [problem for key in sorted(groups) for problem in groups[key].values()]
    schedules = Schedule.objects.using(alias).filter(owner=None, is_enabled=True, next_run_at__isnull=False)
    for name, tenant, definition in schedules.order_by("pk").values_list("name", "tenant__name", "definition"):
        report.schedules += 1
        try:
            check_target(read_schedule(definition), tenant, name)
        except PgbrokerError as error:
            report.problems.append(Problem("error", str(error), schedule=name))
    return report


@redacting()
def _check_job(name: str, version: int, text: str, tenant: str) -> list[tuple[str, str]]:
    job_type = registry.find(name)
    if job_type is None:
        return [("error", "The job type is not registered. If it was renamed or moved, add this name to its aliases.")]
    if version > job_type.version:
        return [("error", f"Version {version} is newer than the code's version {job_type.version}.")]
    watch_text(text, job_type.sensitive)
    try:
        arguments = job_type.bind((), load_arguments(job_type, text, version, tenant), warn=False)
        if job_type.arguments is not None:
            job_type.arguments(**arguments)
    except Exception as error:  # Upcasters and storages can raise anything.
        reason = str(error) if isinstance(error, PgbrokerError) else f"{type(error).__name__}: {error}"
        return [("error", f"Version {version}: {abridge(redact(reason), 400)}")]
    warnings = [*job_type.types.find_mismatches(arguments), *_list_left_to_decorator(job_type, arguments)]
    return [("warning", message) for message in warnings]


def _list_left_to_decorator(job_type: JobType, arguments: Mapping[str, object]) -> Iterator[str]:
    if job_type.signature.is_wrapped:
        for name, each in inspect_signature(job_type.handler).parameters.items():
            if each.default is each.empty and name in job_type.signature.names and name not in arguments:
                yield f"The argument {name!r} is missing, so the job fails unless its decorator supplies it."


def _read_jobs(alias: str, dead_letters: bool) -> Iterator[tuple[int, str, int, str, str]]:
    """Read in short queries, and only columns that exist before the new code's migrations are applied."""
    job = Job.objects.filter(pk=OuterRef("pk"))
    sources: list[QuerySet[Any]] = [
        JobPayload.objects.annotate(
            type_name=Subquery(job.values("job_type__name")), tenant_name=Subquery(job.values("tenant__name"))
        )
    ]
    if dead_letters:
        sources.append(DeadLetter.objects.annotate(type_name=F("job_type__name"), tenant_name=F("tenant__name")))
    envelope = KeyTransform(FORWARD_HEADER, "headers")
    for source in sources:
        rows = (
            source.using(alias)
            .order_by("pk")
            .values_list("pk", "type_name", "version", Cast("arguments", TextField()), "tenant_name", envelope)
        )
        after = 0
        sizes = source.using(alias).order_by("pk").values_list("pk", EstimatedSize("arguments"))
        while batch := list(sizes.filter(pk__gt=after)[:_BATCH]):
            parts = (rows.filter(pk__gte=ids[0], pk__lte=ids[-1]) for ids in split_keys(batch))
            for job_id, name, version, text, tenant, real in chain.from_iterable(parts):
                # Check the job that a forwarding job will create.
                if real and name and forwarding_target(name) and registry.find(name):
                    yield job_id, real["job_type"], real["version"], text, tenant
                elif name is not None:
                    yield job_id, name, version, text, tenant
            after = batch[-1][0]
