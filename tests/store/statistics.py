"""Table states that can mislead the planner, and input for every hot-path statement."""

import json
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Any, NamedTuple

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.arrays import array_of_booleans, array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.gateway import Gateway
from tests.fixtures.statistics import analyse_broker_tables, reset_statistics, simulate_drained_tables
from tests.maintenance.rows import Rows
from tests.store.jobs import JobRows, completed

BATCH = 100

#: The number of saved steps for each job that has any.
STEPS = 3


class Size(NamedTuple):
    """The number of pending jobs in states with misleading statistics (few) and accurate statistics (many)."""

    few: int
    many: int


SMALL = Size(few=30_000, many=100_000)

TABLES = (
    "job", "job_payload", "job_dependency", "archived_job", "execution", "stat_minute", "job_progress", "job_step",
)  # fmt: skip
_LIVE = ("job", "job_payload", "job_dependency")


class Tables:
    """The connections and sizes that the functions in ``STATES`` use to fill the tables.

    Args:
        gateway: A connection with worker settings, used for the rows that a worker would write.
        rows: A separate connection that fills the tables.
        size: The size of the tables.
        empties: The tables to truncate first.
    """

    def __init__(self, gateway: Gateway, rows: Rows, size: Size, empties: Collection[str]) -> None:
        self.gateway = gateway
        self.rows = rows
        self.size = size
        assert gateway.connection.info.dbname.startswith("test_"), "this empties tables"
        for table in empties:
            rows.run(f"truncate pgbroker.{table}")
        reset_statistics()
        self.job_rows = JobRows(rows)

    def restore(self) -> None:
        for table in _LIVE:
            self.rows.run(f"truncate pgbroker.{table}")
        reset_statistics()


def never_analysed(tables: Tables) -> None:
    tables.job_rows.fill(tables.size.few)


def analysed_while_empty(tables: Tables) -> None:
    analyse_broker_tables()
    tables.job_rows.fill(tables.size.few)


def all_running(tables: Tables) -> None:
    tables.job_rows.fill(tables.size.few // 3)
    tables.rows.run(
        "update pgbroker.job set state = 1, lease_token = nextval('pgbroker.lease_token_seq'), worker_id = 9,"
        " leased_at = now(), lease_expires_at = now() + interval '1 h'"
    )
    analyse_broker_tables()
    tables.job_rows.fill(tables.size.few)


def drained(tables: Tables) -> None:
    tables.job_rows.fill(tables.size.few)
    for table in _LIVE:
        tables.rows.run(f"delete from pgbroker.{table}")
        tables.rows.run(f"vacuum (truncate off, analyze) pgbroker.{table}")
    tables.job_rows.fill(tables.size.few)


def believed_empty(tables: Tables) -> None:
    tables.job_rows.fill(tables.size.few)
    simulate_drained_tables()


def many_rows(tables: Tables) -> None:
    tables.job_rows.fill(tables.size.many)
    analyse_broker_tables()


STATES: dict[str, Callable[[Tables], None]] = {
    "never analysed": never_analysed,
    "analysed while empty, then filled": analysed_while_empty,
    "all running, then filled": all_running,
    "drained, then filled": drained,
    "believed empty": believed_empty,
    "many rows": many_rows,
}

#: The states whose statistics are accurate.
ACCURATE_STATES = {"many rows"}


@dataclass
class Work:
    """Jobs in every stage, so that each statement has a batch to work on."""

    held: list[ClaimedJob]
    finished: list[int]
    params: dict[str, dict[str, Any]]


def add_work(tables: Tables) -> Work:
    """Add running claims, finished claims with dependents, expired leases, and due and overdue jobs."""
    job_rows, rows, gateway = tables.job_rows, tables.rows, tables.gateway
    held, expired, done = (job_rows.claim(gateway, BATCH) for _ in range(3))
    assert not any(acknowledge_jobs(gateway, [completed(claim) for claim in done]))
    job_rows.expire_leases(*expired)
    for each in held[: BATCH // 2]:
        rows.run("update pgbroker.job set is_tracked = true where id = %s", each.id)
        rows.run("insert into pgbroker.job_progress values (%s, %s, 1, 2, 'load', now())", each.id, each.lease_token)
        rows.run(
            "insert into pgbroker.job_step select %s, 'step ' || n, %s, '7', now() from generate_series(1, %s) as n",
            each.id,
            each.lease_token,
            STEPS,
        )
    rows.run(
        "with child as (update pgbroker.job set state = 3, unmet = 1 where id = any(array("
        "select id from pgbroker.job where state = 0 order by id desc limit %s)) returning id)"
        " insert into pgbroker.job_dependency (job_id, depends_on_job_id)"
        " select id, (%s::bigint[])[row_number() over ()] from child",
        BATCH, [claim.id for claim in done],
    )  # fmt: skip
    for change, offset in (
        ("state = 2, available_at = now() - interval '1 s'", 1),
        ("state = 2, available_at = now() + interval '1 h'", 2),
        ("expires_at = now() - interval '1 s'", 3),
    ):
        rows.run(
            f"update pgbroker.job set {change} where id = any(array(select id from pgbroker.job where state = 0"
            " order by id desc offset %s limit %s))",
            offset * 2_000, BATCH * 2,
        )  # fmt: skip
    return Work(held, [claim.id for claim in done], make_params(tables, held, done))


def make_params(tables: Tables, held: list[ClaimedJob], done: list[ClaimedJob]) -> dict[str, dict[str, Any]]:
    """Return the parameters of every statement whose plan is checked."""
    ordered = sorted(held)
    ids, tokens = (array_of_integers(claim[field] for claim in ordered) for field in (0, 1))
    each = range(len(ordered))
    params = {
        "claim_jobs": {
            "queue_id": tables.job_rows.queue, "job_type_ids": array_of_integers([tables.job_rows.job_type]),
            "floor": float("-inf"), "batch": BATCH, "begin": BATCH // 2, "lease_seconds": 60.0, "worker_id": 1,
            "registration": None, "versions": "{2}", "most_suspicion": 1, "suspect_room": "{10}", "scan": BATCH,
            "needs_permit": False,
        },
        "acknowledge_jobs": {
            "ids": ids, "tokens": tokens, "outcomes": array_of_integers(2 if n % 4 == 3 else 1 for n in each),
            "next_states": array_of_integers(2 if n % 4 == 3 else 10 for n in each),
            "delays": array_of_numbers(5.0 for _ in each),
            "run_microseconds": array_of_integers(n * 1000 for n in each),
            "results": array_of_texts(None for _ in each), "errors": array_of_texts(None for _ in each),
            "reasons": array_of_texts(None for _ in each), "lapsed": False, "pieces": 0, "spared": "{}",
            "causes": array_of_integers(0 for _ in each),
        },
        "lock_outcomes": {
            "ids": ids, "tokens": tokens, "job_type_ids": array_of_integers([tables.job_rows.job_type]), "hold_lock": 1,
            "succeeded": array_of_booleans(True for _ in each),
        },
        "omit_history": {},
        "empty_forwarding_jobs": {"ids": ids, "tokens": tokens, "job_types": array_of_texts(["tests.job"])},
        "release_dependents": {"ids": array_of_integers(sorted(claim.id for claim in done)), "most": 2_000},
        "renew_leases": {
            "ids": ids, "tokens": tokens, "begun": array_of_booleans(True for _ in each), "lease_seconds": 60.0,
        },
        "record_progress": {
            "ids": ids, "tokens": tokens, "dones": array_of_numbers(7.5 for _ in each),
            "totals": array_of_numbers(10.0 if n % 2 else None for n in each),
            "stages": array_of_texts("load" if n % 3 else None for n in each),
        },
        "record_step": {"id": held[0].id, "token": held[0].lease_token, "name": "last", "result": "[1]", "types": None},
        "find_steps": {"id": held[0].id, "name": None},
        "save_logs": {"updates": json.dumps([
            {"job_id": claim.id, "lease_token": claim.lease_token, "attempt": 1, "is_stack": False, "drop_from": 1,
             "drop_to": 2, "lines": [{"number": 2, "at": 0, "level": "INFO", "source": "shop", "message": "text"}]}
            for claim in (*held, *done)
        ])},
        "promote_jobs": {
            "queue_id": tables.job_rows.queue, "batch": BATCH, "floor": float("-inf"), "retry_share": 0.25,
            "claim_floor": float("-inf"),
        },
        "find_expired_leases": {"batch": BATCH, "grace": 20.0},
        "find_overdue_jobs": {"batch": BATCH, "margin": 0.0},
        "cancel_jobs": {"ids": array_of_integers([held[0].id]), "actor": "ada", "reason": None},
        "request_cancels": {"ids": array_of_integers([held[0].id]), "actor": "ada", "reason": None},
        "lock_jobs": {"ids": ids},
        "lock_archived_jobs": {"ids": array_of_integers(claim.id for claim in done)},
        "run_jobs_now": {"ids": ids}, "release_jobs": {"ids": ids},
        "set_job_priorities": {"ids": ids, "priority": 9}, "move_jobs": {"ids": ids, "queue": "default"},
        "redrive_jobs": {
            "ids": array_of_integers(claim.id for claim in done), "keep_attempts": False, "timeout_seconds": 60,
            "is_revival": False, "at_most_once": "{}",
        },
        "expire_jobs": {"batch": BATCH},
        "find_job": {"id": held[0].id},
        "find_job_history": {"id": held[0].id}, "find_enqueue_time": {"id": held[0].id},
        "find_recorded_claims": {
            "ids": array_of_integers(claim.id for claim in done),
            "tokens": array_of_integers(claim.lease_token for claim in done),
        },
        "insert_job": {"spec": SPEC, "arguments": "{}", "headers": None},
        "insert_jobs": {
            "specs": f"[{SPEC}]", "spec_count": 1, "spec_numbers": "{1,1}", "arguments": "[{},{}]",
            "headers": "[null,null]",
        },
    }  # fmt: skip
    return {**params, "prefetch_jobs": params["claim_jobs"], "acknowledge_successes": params["acknowledge_jobs"]}


SPEC = json.dumps({
    "queue": "default", "job_type": "shop.send_receipt", "tenant": "default", "version": 1, "priority": 0,
    "max_attempts": 3, "timeout_seconds": 60, "unmet": 0,
})  # fmt: skip


#: The statements whose plans are checked.
NAMES = [
    "claim_jobs", "acknowledge_jobs", "release_dependents", "renew_leases", "promote_jobs", "find_expired_leases",
    "insert_job", "insert_jobs", "expire_jobs", "find_job", "find_recorded_claims", "find_overdue_jobs",
    "cancel_jobs", "request_cancels", "record_progress", "record_step", "find_steps", "lock_jobs", "lock_archived_jobs",
    "run_jobs_now", "release_jobs", "set_job_priorities", "move_jobs",
    "redrive_jobs", "prefetch_jobs", "acknowledge_successes",
]  # fmt: skip


def max_rows(name: str, running: int) -> int:
    """Return the maximum number of live job rows that a statement may read.

    This is a small multiple of the batch size. The searches for expired leases and overdue jobs may read all running
    jobs.
    """
    few = {
        "find_job": 2, "insert_job": 0, "insert_jobs": 0, "find_expired_leases": 2 * running,
        "find_overdue_jobs": running, "cancel_jobs": 2, "request_cancels": 4, "record_step": 1, "find_steps": 0,
    }  # fmt: skip
    return few.get(name, 4 * BATCH)
