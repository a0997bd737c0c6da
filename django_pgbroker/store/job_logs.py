"""Save and prune the log records and stacks of attempts, and request a stack."""

import json
from collections.abc import Sequence

from django_pgbroker.domain.job_logs import LogUpdate
from django_pgbroker.store.encoding import choose_escape
from django_pgbroker.store.gateway import CallerGateway, Gateway


def save_logs(gateway: Gateway, updates: Sequence[LogUpdate]) -> set[tuple[int, bool]]:
    """Return the fencing token and ``is_stack`` of the saved updates. The others' jobs are locked or were lost.

    Saving an update twice is harmless.
    """
    lines = (line for update in updates for line in update.lines.values())
    storable = choose_escape(gateway.connection, (line.level + line.source + line.message for line in lines))
    encoded = [
        {
            "job_id": update.claim.id,
            "lease_token": update.claim.lease_token,
            "attempt": update.claim.attempt,
            "is_stack": update.is_stack,
            "drop_from": update.dropped.start,
            "drop_to": update.dropped.stop,
            "lines": [
                {
                    "number": number,
                    "at": line.at,
                    "level": storable(line.level),
                    "source": storable(line.source),
                    "message": storable(line.message),
                }
                for number, line in update.lines.items()
            ],
        }
        for update in updates
    ]
    return set(gateway.fetch("save_logs", {"updates": json.dumps(encoded, ensure_ascii=False)}))


def request_stack(gateway: CallerGateway, worker_id: int, lease_token: int) -> None:
    gateway.execute("request_stack", {"worker_id": worker_id, "token": lease_token})
