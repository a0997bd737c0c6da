"""Store the progress, steps and cursors of running jobs."""

from collections.abc import Callable, Sequence
from hashlib import sha256
from operator import itemgetter
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.domain.progress import ProgressReport
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.encoding import choose_escape
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: A job's cursor is stored as a step with this otherwise invalid name, so it is read, fenced and deleted like one.
CURSOR = ""

#: Starts the otherwise invalid name of a step's failure. Workers that don't know it can't mistake it for a result.
FAILED = "\t"

NAME_LIMIT = 200


class SavedValue(NamedTuple):
    """A step's result or a cursor: its JSON text, and that of its types if it has any."""

    text: str
    types: str | None = None


def name_failure(step: str) -> str:
    """Return the name that a step's failure is stored under."""
    return FAILED + (step if len(step) < NAME_LIMIT else sha256(step.encode()).hexdigest())


def choose_stage_escape(gateway: Gateway, reports: Sequence[ProgressReport]) -> Callable[[str], str]:
    """Return the ``escape`` for ``send_record_progress()``. Call this before the pipeline starts."""
    return choose_escape(gateway.connection, (progress.stage for _, _, progress in reports if progress))


def send_record_progress(
    gateway: Gateway, reports: Sequence[ProgressReport], escape: Callable[[str], str] = str
) -> psycopg.Cursor[Any]:
    """Store the latest progress of claimed jobs. Pass at least one report, and at most one per job.

    Read the result with ``read_ack_report()``. Reports for ``busy`` jobs can be retried. Those for ``stale`` jobs were
    ignored.
    """
    ids, tokens, values = zip(*sorted(reports, key=itemgetter(0)), strict=True)
    stages = [progress and progress.stage and escape(progress.stage) for progress in values]
    return gateway.send(
        "record_progress",
        {
            "ids": array_of_integers(ids),
            "tokens": array_of_integers(tokens),
            "dones": array_of_numbers(progress and progress.done for progress in values),
            "totals": array_of_numbers(progress and progress.total for progress in values),
            "stages": array_of_texts(stages),
        },
    )


def find_steps(gateway: Gateway | CallerGateway, job_id: int, name: str | None = None) -> dict[str, SavedValue | None]:
    """Map the names of a job's completed steps, and ``CURSOR`` if it has one, to their values.

    A large value is ``None``, unless you ask for it by its ``name``.
    """
    rows = gateway.fetch_guarded("find_steps", {"id": job_id, "name": name})
    return {found: None if text is None else SavedValue(text, types) for found, text, types in rows}


def record_step(
    gateway: Gateway | CallerGateway, job_id: int, lease_token: int, name: str, result: str, *, types: str | None = None
) -> bool:
    """Store a step's result or the cursor as JSON text, inside the handler's transaction if it has one.

    Return ``False`` and write nothing if the claim has ended. An error leaves the handler's transaction usable.
    """
    params = {"id": job_id, "token": lease_token, "name": name, "result": result, "types": types}
    return bool(gateway.fetch_guarded("record_step", params))


def record_failure(gateway: CallerGateway, job_id: int, lease_token: int, name: str, saved: SavedValue) -> bool:
    """Like ``record_step()``, for a step's failure. Call this in a transaction."""
    if is_saved := record_step(gateway, job_id, lease_token, name, saved.text, types=saved.types):
        gateway.execute("mark_failed_step", {"id": job_id})
    return is_saved


def record_cursor(gateway: CallerGateway, job_id: int, lease_token: int, cursor: str) -> bool:
    """Like ``record_step()``, without the help of the job's worker. Don't call it in a handler's transaction."""
    with gateway.all_or_nothing(read_committed=True):
        gateway.execute("mark_tracked", {"id": job_id, "token": lease_token})
        return record_step(gateway, job_id, lease_token, CURSOR, cursor)
