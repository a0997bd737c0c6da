"""Format the problems at the top of the dashboard."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from django.utils.html import format_html_join

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import shorten
from django_pgbroker.operations.queries.activity import Latency
from django_pgbroker.operations.queries.problem_list import Link, ProblemKind, list_problems
from django_pgbroker.operations.queries.queue_status import QueueStatus


class Row(NamedTuple):
    """``subject`` is a link. ``command`` is only set if the admin can't solve the problem."""

    kind: str
    tone: str
    subject: str
    detail: str
    command: str


def find_problems(viewer: Viewer, queues: Sequence[QueueStatus], latencies: Mapping[str, Latency]) -> list[Row]:
    def show(part: str | Link, kind: ProblemKind) -> str:
        if isinstance(part, Link):
            return viewer.link(shorten(part.text, 90), part.model, part.pk, **part.filters)
        return part if kind is ProblemKind.STALLED_JOBS else shorten(part)

    return [
        Row(
            each.label,
            each.tone,
            show(each.subject, each.kind),
            format_html_join(" · ", "{}", [(show(part, each.kind),) for part in each.details if part]),
            f"manage.py {each.command}" if each.kind is ProblemKind.NO_WORKER else "",
        )
        for each in list_problems(viewer.rows, queues, latencies)
    ]
