"""Keep a redrive from continuing work whose failure has been handled, for example by a refund."""

from collections import defaultdict
from collections.abc import Collection
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway

_NEXT_STEP = "to continue anyway, redrive it with force (pgbroker_redrive --force)"


class HandledFailures(NamedTuple):
    """The jobs that must not be redriven, with the reasons, and the run groups to aggregate after redriving the rest.

    The groups are locked, and reopening them in the same transaction keeps their ``on_failed`` from starting.
    """

    refused: dict[int, str]
    group_ids: list[int]


def lock_handled_failures(gateway: CallerGateway, ids: Collection[int]) -> HandledFailures:
    """Call this in a transaction that has locked these finished jobs."""
    params = {"ids": array_of_integers(sorted(ids))}
    refused = {
        job_id: f"it has handled a failed step, and its saved steps were deleted; {_NEXT_STEP}"
        for (job_id,) in gateway.fetch("find_lost_step_failures", params)
    }
    # A node is a job's ID, or the negated ID of a run group.
    sources: dict[int, list[int]] = defaultdict(list)
    has_callback = False
    for source, node, has_on_failed in gateway.fetch("find_resumed_work", params):
        sources[node].append(source)
        has_callback |= has_on_failed
    if not has_callback:
        return HandledFailures(refused, [])
    group_ids = sorted(-node for node in sources if node < 0)
    params = {"ids": array_of_integers(group_ids)}
    gateway.fetch("lock_resumed_groups", params)
    reasons = {
        -group_id: f"run group {group_id} ({name}) has triggered its on_failed; {_NEXT_STEP}"
        for group_id, name in gateway.fetch("find_handled_groups", params)
    }
    remaining = list(reasons)
    for node in remaining:
        for source in sources[node]:
            if source not in reasons:
                reasons[source] = reasons[node]
                remaining.append(source)
    return HandledFailures(refused | {job_id: reasons[job_id] for job_id in ids if job_id in reasons}, group_ids)


def forget_step_failures(gateway: CallerGateway, ids: Collection[int]) -> None:
    """Let the failed steps of redriven jobs run again."""
    gateway.execute("forget_step_failures", {"ids": array_of_integers(sorted(ids))})
