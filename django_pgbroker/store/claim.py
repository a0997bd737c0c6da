"""Claim pending jobs. Each claim has a lease and a fencing token."""

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.domain.records import NOT_LOADED, ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.limits.admission import send_admit_jobs
from django_pgbroker.store.transfers import download_arguments

#: No lower bound: scan the claim index from its start.
NO_LOWER_BOUND = float("-inf")

#: The highest possible ``Job.suspicion``, so that a claim skips no job for its worker crashes.
ANY_SUSPICION = 32_767

#: How many large claims of the same jobs can run at once. Each has to step over the rows that the others have locked.
CLAIM_PERMITS = 2


class FairTurn(NamedTuple):
    """Where the round robin over a fair queue's tenants continues. See the statement ``claim_fair_jobs``."""

    after_tenant: int
    phase: float


def _in_starting_order(claim: ClaimedJob) -> tuple[bool, float, int]:
    return not claim.has_begun, claim.claim_order, claim.id


def send_try_claim_permit(gateway: Gateway, queue_id: int, job_type_ids: str, versions: str) -> psycopg.Cursor[Any]:
    """Request a permit for the next claim of this transaction. The returned row shows whether it was granted."""
    return gateway.send("try_claim_permit", {"group": f"{queue_id}{job_type_ids}{versions}", "permits": CLAIM_PERMITS})


def claim_params(
    *,
    queue_id: int,
    job_type_ids: str,
    batch: int,
    begin: int,
    lease_seconds: float,
    worker_id: int,
    lower_bound: float = NO_LOWER_BOUND,
    registration: str | None = None,
    versions: str = "{}",
    max_suspicion: int = ANY_SUSPICION,
    suspect_room: str = "{}",
    scan: int = 0,
    needs_permit: bool = False,
    tenant_bounds: str = "{}",
    job_ids: str = "{}",
) -> dict[str, Any]:
    """Return the parameters of a claim. The claim statements describe them."""
    return {
        "queue_id": queue_id,
        "job_type_ids": job_type_ids,
        "scan": max(scan, batch),
        "batch": batch,
        "begin": begin,
        "lease_seconds": lease_seconds,
        "worker_id": worker_id,
        "registration": registration,
        "versions": versions,
        "most_suspicion": max_suspicion,
        "suspect_room": suspect_room,
        "needs_permit": needs_permit,
        "floor": lower_bound,
        "tenant_floors": tenant_bounds,
        "job_ids": job_ids,
    }


def send_claim_jobs(
    gateway: Gateway, *, fair_turn: FairTurn | None = None, is_prefetch: bool = False, **options: Any
) -> psycopg.Cursor[Any]:
    """Send a claim without waiting. ``options`` are passed to ``claim_params()``."""
    params = claim_params(**options)
    is_bounded = params["floor"] != NO_LOWER_BOUND or params["tenant_floors"] != "{}"
    if is_prefetch:
        return gateway.send("prefetch_jobs", params)
    if fair_turn is None:
        return gateway.send("claim_jobs_from_bound" if is_bounded else "claim_jobs", params)
    name = "claim_fair_jobs_from_bounds" if is_bounded else "claim_fair_jobs"
    return gateway.send(name, {**params, **fair_turn._asdict()})


def send_claim_followers(gateway: Gateway, params: Mapping[str, Any], most: int) -> psycopg.Cursor[Any]:
    """After an admission, claim up to ``most`` jobs of each admitted sequence. See ``ClaimedJob.follows``."""
    return gateway.send("claim_followers", {**params, "most": most})


def send_shortcut(
    gateway: Gateway, name: str, due_from: float | None, due_seconds: float, *, takes_first: bool, **options: Any
) -> psycopg.Cursor[Any]:
    """Like ``send_claim_jobs()``, for a statement of ``shortcuts.sql``."""
    own = {"due_from": due_from, "due_seconds": due_seconds, "takes_first": takes_first}
    return gateway.send(name, claim_params(**options) | own)


def read_claimed_jobs(*cursors: psycopg.Cursor[Any]) -> list[ClaimedJob]:
    """Return the claimed jobs: first those that start immediately, then the prefetched ones, each in claim order."""
    claims = [ClaimedJob._make(row) for cursor in cursors for row in cursor.fetchall()]
    claims.sort(key=_in_starting_order)
    return claims


def load_large_arguments(
    gateway: Gateway, claims: Sequence[ClaimedJob], max_bytes: int, on_piece: Callable[[], None] = lambda: None
) -> list[ClaimedJob]:
    """Return the first claims with their arguments, until those that were not loaded yet have reached ``max_bytes``.

    Call this in a transaction.
    """
    ids = [claim.id for claim in claims if claim.arguments == NOT_LOADED]
    texts = download_arguments(gateway, ids, max_bytes, on_piece) if ids and max_bytes > 0 else {}
    loaded = []
    for claim in claims:
        if claim.arguments != NOT_LOADED:
            loaded.append(claim)
        elif claim.id in texts:
            loaded.append(claim._replace(arguments=texts[claim.id]))
        else:
            break
    return loaded


def load_all_arguments(gateway: Gateway, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
    if all(claim.arguments != NOT_LOADED for claim in claims):
        return list(claims)
    with gateway.transaction():
        return load_large_arguments(gateway, claims, sys.maxsize)


def claim_jobs(
    gateway: Gateway,
    *,
    queue_id: int,
    job_type_ids: Iterable[int],
    batch: int,
    lease_seconds: float,
    worker_id: int,
    begin: int | None = None,
    lower_bound: float = NO_LOWER_BOUND,
) -> list[ClaimedJob]:
    """Claim up to ``batch`` pending jobs from a queue, unless it is paused.

    If the connection is lost after the commit, the jobs are reclaimed when their leases expire.

    Args:
        begin: How many jobs start immediately, by default all. The others lose no attempt if the worker dies.
        lower_bound: The lowest ``claim_order`` to scan, in epoch seconds.
    """
    type_ids = "{" + ",".join(map(str, job_type_ids)) + "}"
    cursor = send_claim_jobs(
        gateway,
        queue_id=queue_id,
        job_type_ids=type_ids,
        batch=batch,
        begin=batch if begin is None else begin,
        lease_seconds=lease_seconds,
        worker_id=worker_id,
        lower_bound=lower_bound,
    )
    return load_all_arguments(gateway, read_claimed_jobs(cursor))


def lease_again(
    gateway: Gateway, claims: Iterable[ClaimedJob], worker_id: int, lease_seconds: float
) -> list[ClaimedJob]:
    """Give interrupted claims a new fencing token and their old keys. Only safe if no other worker is running."""
    key_ids = {claim.id: claim.key_ids for claim in claims}
    params = {"ids": array_of_integers(key_ids), "lease_seconds": lease_seconds, "worker_id": worker_id}
    leased = load_all_arguments(gateway, read_claimed_jobs(gateway.send("lease_again", params)))
    return [each._replace(key_ids=key_ids[each.id]) for each in leased]


class ManualRunStatus(NamedTuple):
    """The status of a job that is to be run manually. Times are epoch seconds on the database's clock."""

    state: JobState
    queue: str
    is_paused: bool
    job_type: str
    worker: str | None
    leased_at: float | None
    available_at: float | None
    finished_at: float | None
    is_expired: bool
    is_limited: bool


def find_job_status(gateway: Gateway, job_id: int) -> ManualRunStatus | None:
    """Return the status of a live or archived job, or ``None`` if it doesn't exist."""
    for state, *rest in gateway.fetch("find_job_status", {"id": job_id}):
        return ManualRunStatus(JobState(state), *rest)
    return None


def claim_one_job(gateway: Gateway, job_id: int, worker_id: int, lease_seconds: float) -> ClaimedJob | None:
    """Claim one pending job. If that fails, return ``None``, and ``find_job_status()`` shows why.

    Call this in a transaction if a limit may apply to the job.
    """
    params = {"id": job_id, "lease_seconds": lease_seconds, "worker_id": worker_id}
    claims = read_claimed_jobs(gateway.send("claim_one_job", params))
    claims = claims or read_claimed_jobs(send_admit_jobs(gateway, worker_id, lease_seconds).claims)
    return next(iter(load_all_arguments(gateway, claims)), None)
