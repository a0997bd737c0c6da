"""The sentence and the next step for each problem. The dashboard, the commands, alerts and the log all use these."""

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from shlex import quote
from typing import NamedTuple, Self

from django.db.models import Model
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import describe_seconds, short_class_name
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import Breaker, ErrorGroup, Job, JobType, Queue, Schedule, Worker
from django_pgbroker.operations.queries.activity import ERROR_BUDGET
from django_pgbroker.store.problems import MAX_DUE_JOBS, UnservedQueue

#: The number of problems of one kind that a report describes.
SHOWN = 5


class ProblemKind(StrEnum):
    """The values are part of the JSON output."""

    NO_WORKER = "no_worker"
    UNKNOWN_TYPE = "unknown_type"
    STALLED_JOBS = "stalled_jobs"
    OVERDUE_JOBS = "overdue_jobs"
    INTERRUPTED_JOBS = "interrupted_jobs"
    LONG_TASK = "long_task"
    PAUSED_QUEUE = "paused_queue"
    SLOW_QUEUE = "slow_queue"
    OPEN_BREAKER = "open_breaker"
    QUARANTINED_TYPE = "quarantined_type"
    DEAD_LETTERS = "dead_letters"
    FAILING_JOBS = "failing_jobs"
    LATE_SCHEDULE = "late_schedule"


class Link(NamedTuple):
    """Text that refers to an object, or without ``pk`` to a filtered list."""

    text: str
    model: type[Model]
    pk: int | None = None
    filters: Mapping[str, object] = {}

    def __str__(self) -> str:
        return self.text


class Problem(NamedTuple):
    """A condition that an operator must act on.

    Attributes:
        sentence: States the problem, without a full stop. An alert uses it as its title.
        command: The arguments of ``manage.py`` for the next step, without ``--database``.
        details: Further facts, which can depend on the reader.
        remedy: Sentences about the fix, if the command isn't enough.
    """

    kind: ProblemKind
    sentence: Link
    command: str
    details: Sequence[str] = ()
    remedy: str = ""

    def with_details(self, *details: str | None) -> Self:
        return self._replace(details=[*self.details, *filter(None, details)])

    def describe(self) -> str:
        return f"{self.sentence} ({', '.join(self.details)})." if self.details else f"{self.sentence}."

    def command_in(self, database: str) -> str:
        return self.command + (f" --database {quote(database)}" if get_settings().has_several_databases else "")

    def as_json(self, database: str) -> dict[str, str]:
        return {"kind": self.kind, "summary": self.describe(), "command": self.command_in(database)}


def summarize(problems: Sequence[Problem], limit: int = SHOWN) -> str:
    more = [f"{len(problems) - limit:,} more not shown."] if len(problems) > limit else []
    return " ".join([*(each.describe() for each in problems[:limit]), *more])


def advise(problems: Sequence[Problem], database: str) -> str:
    commands = dict.fromkeys(f"`manage.py {each.command_in(database)}`" for each in problems)
    remedies = dict.fromkeys(each.remedy for each in problems if each.remedy)
    return " ".join([*remedies, f"Run {', '.join(commands)}."])


def advise_worker(queues: Sequence[str], database: str) -> str:
    """Return the command for one worker that serves all of the queues."""
    return f"Run `manage.py {describe_unserved_queue(','.join(queues)).command_in(database)}`"


def describe_no_workers() -> Problem:
    return Problem(ProblemKind.NO_WORKER, Link(_("No workers are running"), Worker), "pgbroker_worker")


def describe_unserved_queue(name: str, queue_id: int | None = None) -> Problem:
    sentence = Link(_("No worker serves the queue %s") % name, Queue, queue_id)
    return Problem(ProblemKind.NO_WORKER, sentence, f"pgbroker_worker --queues {quote(name)}")


def describe_waiting_queue(queue: UnservedQueue, paused_on: Sequence[int] = ()) -> Problem:
    """Like ``describe_unserved_queue()``, with the queue's due jobs. ``paused_on`` has workers that can resume it."""
    text = ngettext("%(count)s job waiting for %(wait)s", "%(count)s jobs waiting for up to %(wait)s", queue.jobs)
    values = {"count": format_capped(queue.jobs, MAX_DUE_JOBS), "wait": describe_seconds(queue.wait_seconds)}
    problem = (
        describe_paused_workers(queue.name, paused_on) if paused_on else describe_unserved_queue(queue.name, queue.id)
    )
    return problem.with_details(text % values)


def describe_unknown_type(name: str, jobs: int | None = None, queue: str | None = None) -> Problem:
    """With ``queue``, workers run the type, but only in other queues."""
    if queue:
        text = _("No worker runs the job type %(name)s in the queue %(queue)s") % {"name": name, "queue": queue}
    else:
        text = _("No worker runs the job type %s") % name
    return Problem(
        ProblemKind.UNKNOWN_TYPE,
        Link(text, Job, filters={"q": f"type:{name}"}),
        f"pgbroker_jobs list --type {quote(name)}",
        [ngettext("at least %s job waiting", "at least %s jobs waiting", jobs) % f"{jobs:,}"] if jobs else [],
        "Start a worker for the jobs' queue that defines their type and doesn't exclude it with --types or "
        "--exclude-types. If you renamed a job type, add the old name to `aliases` in @job.",
    )


def describe_overdue_jobs(jobs: int, bound: int | None = None) -> Problem:
    text = ngettext("%s job is running long after its timeout", "%s jobs are running long after their timeout", jobs)
    sentence = Link(text % format_capped(jobs, bound), Job, filters={"state": JobState.RUNNING.value, "overdue": 1})
    return Problem(ProblemKind.OVERDUE_JOBS, sentence, "pgbroker_jobs list --state running")


def describe_interrupted_job(job_type: str, job_id: int, times: int) -> Problem:
    return Problem(
        ProblemKind.INTERRUPTED_JOBS,
        Link(_("Worker shutdowns keep interrupting %s") % job_type, Job, job_id),
        f"pgbroker_jobs show {job_id}",
        [_("job %(id)s was requeued %(times)s times") % {"id": job_id, "times": f"{times:,}"}],
        "Restart workers less often, raise DRAIN_SECONDS, or make the job resumable. With WORKER_IN_PROCESS, remove "
        "the web server's --max-requests, or run `manage.py pgbroker_worker` instead.",
    )


def describe_long_task(job_type: str, job_id: int) -> Problem:
    return Problem(
        ProblemKind.LONG_TASK,
        Link(_("%s has run for over an hour") % job_type, Job, job_id),
        f"pgbroker_jobs show {job_id}",
        [_("job %s has no time limit") % job_id],
        "If the task hangs, cancel it. If it needs this long, give it a time limit.",
    )


def describe_paused_queue(name: str, queue_id: int) -> Problem:
    sentence = Link(_("The queue %s is paused") % name, Queue, queue_id)
    return Problem(ProblemKind.PAUSED_QUEUE, sentence, f"pgbroker_queues resume {quote(name)}")


def describe_paused_workers(name: str, worker_ids: Sequence[int]) -> Problem:
    text = ngettext(
        "The queue %(name)s is paused on worker %(ids)s",
        "The queue %(name)s is paused on workers %(ids)s",
        len(worker_ids),
    )
    ids = list(map(str, worker_ids))
    sentence = Link(text % {"name": name, "ids": list_some(ids)}, Worker, worker_ids[0] if len(ids) == 1 else None)
    return Problem(ProblemKind.PAUSED_QUEUE, sentence, f"pgbroker_workers resume-queue {quote(name)} {' '.join(ids)}")


def describe_slow_queue(name: str, queue_id: int, objective: float, burn_rate: float, wait_seconds: float) -> Problem:
    text = _("The queue %(name)s misses its latency objective of %(objective)s")
    sentence = Link(text % {"name": name, "objective": describe_seconds(objective)}, Queue, queue_id)
    return Problem(ProblemKind.SLOW_QUEUE, sentence, f"pgbroker_worker --queues {quote(name)}").with_details(
        _("%s of attempts in the last hour waited longer") % f"{burn_rate * ERROR_BUDGET:.1%}" if burn_rate else None,
        _("a pending job has waited for %s") % describe_seconds(wait_seconds) if wait_seconds else None,
    )


def describe_open_breaker(name: str, breaker_id: int) -> Problem:
    sentence = Link(_("The circuit breaker %s opened") % name, Breaker, breaker_id)
    return Problem(ProblemKind.OPEN_BREAKER, sentence, f"pgbroker_breakers show {quote(name)}")


def describe_quarantined_type(name: str, job_type_id: int) -> Problem:
    return Problem(
        ProblemKind.QUARANTINED_TYPE,
        Link(_("The job type %s is quarantined") % name, JobType, job_type_id),
        f"pgbroker_types release {quote(name)}",
        remedy="Fix the job type before you release it.",
    )


def describe_error(fingerprint: int, error_class: str, job_types: Sequence[str], dead_letters: int = 0) -> Problem:
    """Without ``dead_letters``, the error's jobs are being retried."""
    values = {"count": f"{dead_letters:,}", "error": name_error(error_class, job_types)}
    if dead_letters:
        kind = ProblemKind.DEAD_LETTERS
        text = ngettext("%(count)s dead letter: %(error)s", "%(count)s dead letters: %(error)s", dead_letters)
    else:
        kind, text = ProblemKind.FAILING_JOBS, _("Jobs are failing: %(error)s")
    command = f"pgbroker_errors show {write_fingerprint(fingerprint)}"
    return Problem(kind, Link(text % values, ErrorGroup, fingerprint), command)


def describe_late_schedule(name: str, schedule_id: int) -> Problem:
    """Its run is due, and either no scheduler has processed it or its jobs can't be created."""
    sentence = Link(_("The schedule %s is overdue") % name, Schedule, schedule_id)
    return Problem(ProblemKind.LATE_SCHEDULE, sentence, f"pgbroker_schedules show '#{schedule_id}'")


def name_error(error_class: str, job_types: Sequence[str]) -> str:
    return short_class_name(error_class) + (f" in {list_some(job_types, 2)}" if job_types else "")


def list_some(names: Iterable[str], limit: int = SHOWN) -> str:
    listed = list(names)
    return ", ".join(listed[:limit]) + (f" and {len(listed) - limit:,} more" if len(listed) > limit else "")


def format_capped(count: int, bound: int | None) -> str:
    """Format a count that stops at ``bound``."""
    return f"{bound:,}+" if bound and count >= bound else f"{count:,}"
