"""Format the problems at the top of the dashboard."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from django.utils.html import format_html_join
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import shorten
from django_pgbroker.conf import current_database
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import DeadLetter, Job
from django_pgbroker.operations.problems.descriptions import Problem, ProblemKind
from django_pgbroker.operations.queries.celery_workers import write_celery_commands

#: The text and colour of each kind's badge.
_BADGES = {
    ProblemKind.NO_WORKER: (_("No worker"), "failed"),
    ProblemKind.UNKNOWN_TYPE: (_("Unknown type"), "failed"),
    ProblemKind.STALLED_JOBS: (_("Stalled"), "failed"),
    ProblemKind.OVERDUE_JOBS: (_("Overdue"), "failed"),
    ProblemKind.LONG_TASK: (_("Long task"), "paused"),
    ProblemKind.PAUSED_QUEUE: (_("Paused queue"), "paused"),
    ProblemKind.SLOW_QUEUE: (_("Slow queue"), "paused"),
    ProblemKind.OPEN_BREAKER: (_("Open breaker"), "open"),
    ProblemKind.QUARANTINED_TYPE: (_("Quarantined"), "quarantined"),
    ProblemKind.DEAD_LETTERS: (_("Dead letters"), "failed"),
    ProblemKind.FAILING_JOBS: (_("Retrying"), "paused"),
    ProblemKind.LATE_SCHEDULE: (_("Late schedule"), "failed"),
}

_JOBS_OF_ERROR = {ProblemKind.DEAD_LETTERS: DeadLetter, ProblemKind.FAILING_JOBS: Job}


class Row(NamedTuple):
    """``subject`` is the sentence, as a link. ``command`` is only set if the admin can't solve the problem."""

    kind: str
    tone: str
    subject: str
    detail: str
    command: str


def format_problems(viewer: Viewer, problems: Sequence[Problem]) -> list[Row]:
    celery = write_celery_commands() if any(each.kind is ProblemKind.NO_WORKER for each in problems) else {}
    return [_format_problem(viewer, each, celery.get(each.sentence.pk)) for each in problems]


def _format_problem(viewer: Viewer, problem: Problem, celery_command: str | None) -> Row:
    command = celery_command or f"manage.py {problem.command_in(current_database())}"
    (label, tone), sentence = _BADGES[problem.kind], problem.sentence
    return Row(
        str(label),
        tone,
        viewer.link(shorten(sentence.text, 300), sentence.model, sentence.pk, **sentence.filters),
        format_html_join(" · ", "{}", zip(_list_details(viewer, problem))),
        command if problem.kind is ProblemKind.NO_WORKER else "",
    )


def _list_details(viewer: Viewer, problem: Problem) -> Iterator[str]:
    yield from problem.details if problem.kind is ProblemKind.STALLED_JOBS else map(shorten, problem.details)
    if (model := _JOBS_OF_ERROR.get(problem.kind)) and problem.sentence.pk and viewer.can_view(model):
        yield viewer.link(_("View jobs"), model, fingerprint=write_fingerprint(problem.sentence.pk))
