"""Test that error group counts stay exact under concurrency, and that old groups are pruned."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.error_groups import ErrorAggregator, ErrorGroupPruner
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.error_groups import aggregate_error_deltas
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until
from tests.store.jobs import JobRows, result

FAULT, OTHER = 0x5EED, 0xFADE


@pytest.fixture
def job_rows(rows):
    return JobRows(rows)


def fail(gateway, job_rows, fingerprint=FAULT, *, next_state=JobState.DEAD, count=1, **fields):
    """Create and fail jobs with this fingerprint, and return their IDs."""
    for _ in range(count):
        job_rows.job()
    claims = job_rows.claim(gateway, count)
    given = {"error_class": "shop.Refused", "message": "the bank refused", "traceback": "Traceback …", **fields}
    error = ErrorRecord(fingerprint=fingerprint, **given)
    results = [result(claim, Outcome.FAILED, next_state, error=error) for claim in claims]
    assert not any(acknowledge_jobs(gateway, results))
    return [claim.id for claim in claims]


def redrive(gateway, ids):
    with gateway.transaction():
        gateway.fetch(
            "redrive_jobs",
            {
                "ids": as_array(ids),
                "keep_attempts": False,
                "timeout_seconds": 60,
                "is_revival": False,
                "at_most_once": "{}",
            },
        )


def discard(gateway, ids):
    with gateway.transaction():
        gateway.fetch("discard_jobs", {"ids": as_array(ids), "actor": "ada", "reason": None})


def as_array(ids):
    return "{" + ",".join(map(str, ids)) + "}"


def aggregate(gateway, batch=1000):
    with gateway.transaction():
        return aggregate_error_deltas(gateway, batch)


def group(rows, fingerprint=FAULT):
    return rows.one("select to_jsonb(held) from pgbroker.error_group as held where fingerprint = %s", fingerprint)


def counts(rows):
    """Return [seen, dead] by fingerprint, as stored in the error groups."""
    return rows.one(
        "select coalesce(jsonb_object_agg(fingerprint, array[seen_count, dead_count]), '{}') from pgbroker.error_group"
    )


def expected_counts(rows):
    """Return [seen, dead] by fingerprint, computed from executions and dead letters."""
    return rows.one(
        """
        select coalesce(jsonb_object_agg(fingerprint, array[seen, (
            select count(*) from pgbroker.archived_job where state = 13 and archived_job.fingerprint = found.fingerprint
        )]), '{}')
        from (
            select fingerprint, count(*) as seen from pgbroker.execution where fingerprint > 0 group by 1
        ) as found
        """
    )


def member_counts(rows):
    return rows.one(
        "select coalesce(jsonb_object_agg(fingerprint, counts), '{}') from (select fingerprint,"
        " array[sum(seen_count), sum(dead_count)] as counts from pgbroker.error_group_member group by 1) as found"
    )


def assert_counts_match(rows):
    assert rows.one("select count(*) from pgbroker.error_delta") == 0
    assert counts(rows) == member_counts(rows) == expected_counts(rows)


def test_group_records_error_counts_and_first_and_last_seen(gateway, rows, job_rows):
    first = fail(gateway, job_rows, next_state=JobState.SCHEDULED)[0]
    last = fail(gateway, job_rows, count=2, message="the bank refused 7")[-1]

    assert ErrorAggregator().tick(gateway, 100).moved == 2

    held = group(rows)
    assert (held["error_class"], held["message"], held["traceback"]) == (
        "shop.Refused", "the bank refused 7", "Traceback …",
    )  # fmt: skip
    assert (held["seen_count"], held["dead_count"], held["last_job_id"]) == (3, 2, last)
    ended = "select min(finished_at) from pgbroker.execution where job_id = %s"
    assert rows.one("select first_seen_at from pgbroker.error_group") == rows.one(ended, first)
    assert rows.one("select last_seen_at from pgbroker.error_group") == rows.one(ended, last)
    assert_counts_match(rows)


def test_members_are_counted_per_queue(gateway, rows, job_rows):
    fail(gateway, job_rows)
    other = JobRows(rows)
    other.queue = rows.queue("other")
    fail(gateway, other, count=2)
    aggregate(gateway)
    found = "select seen_count from pgbroker.error_group_member where queue_id = %s"
    assert (rows.one(found, job_rows.queue), rows.one(found, other.queue)) == (1, 2)
    assert_counts_match(rows)


def test_redrive_and_discard_reduce_dead_count(gateway, rows, job_rows):
    first, second, *_ = fail(gateway, job_rows, count=4)
    aggregate(gateway)
    redrive(gateway, [first])
    discard(gateway, [second])
    aggregate(gateway)
    assert counts(rows) == {str(FAULT): [4, 2]}
    assert_counts_match(rows)


def test_job_that_dies_and_is_redriven_between_ticks_is_counted_once(gateway, rows, job_rows):
    redrive(gateway, fail(gateway, job_rows, count=3))
    aggregate(gateway)
    assert counts(rows) == {str(FAULT): [3, 0]}


@pytest.mark.parametrize("batch", [1, 2, 1000])
def test_counts_do_not_depend_on_batch_size(gateway, rows, job_rows, batch):
    ids = fail(gateway, job_rows, count=3) + fail(gateway, job_rows, OTHER, count=2)
    redrive(gateway, ids[:2])
    discard(gateway, ids[-1:])
    fail(gateway, job_rows, count=2)
    while aggregate(gateway, batch):
        pass
    assert_counts_match(rows)


def test_redriving_uncounted_dead_letter_creates_no_group(gateway, rows, job_rows):
    ids = fail(gateway, job_rows)
    rows.run("delete from pgbroker.error_delta")
    redrive(gateway, ids)
    aggregate(gateway)
    assert counts(rows) == {}
    assert member_counts(rows) == {}
    assert rows.one("select count(*) from pgbroker.error_delta") == 0


def test_negative_delta_does_not_create_missing_member(gateway, rows, job_rows):
    ids = fail(gateway, job_rows)
    aggregate(gateway)
    rows.run("delete from pgbroker.error_group_member")
    redrive(gateway, ids)
    aggregate(gateway)
    assert counts(rows) == {str(FAULT): [1, 0]}
    assert member_counts(rows) == {}


def test_dead_count_is_never_negative(gateway, rows, job_rows):
    before = fail(gateway, job_rows)
    rows.run("delete from pgbroker.error_delta")
    fail(gateway, job_rows, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    redrive(gateway, before)
    aggregate(gateway)
    assert counts(rows) == member_counts(rows) == {str(FAULT): [1, 0]}


def add_delta(rows, job_rows, fingerprint=FAULT, *, seen=1, died=0, job_id=1):
    rows.run(
        "insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at,"
        " job_id, lease_token) select %s, min(id), %s, %s, %s, %s, now(), %s, 1 from pgbroker.tenant",
        fingerprint, job_rows.queue, job_rows.job_type, seen, died, job_id,
    )  # fmt: skip


MAX_BIGINT = 2**63 - 1


@pytest.mark.parametrize(
    "delta",
    [
        (0, 1, 1), (-42, 1, 1), (-MAX_BIGINT, MAX_BIGINT, MAX_BIGINT), (OTHER, -5, 0), (OTHER, 0, -MAX_BIGINT),
        (OTHER, MAX_BIGINT, MAX_BIGINT), (OTHER, MAX_BIGINT, -MAX_BIGINT),
    ],
)  # fmt: skip
def test_extreme_delta_does_not_stop_other_counts(gateway, rows, job_rows, delta):
    fingerprint, seen, died = delta
    for _ in range(2):
        add_delta(rows, job_rows, fingerprint, seen=seen, died=died)
        fail(gateway, job_rows)
        add_delta(rows, job_rows, fingerprint, seen=seen, died=died)
        aggregate(gateway)
    assert counts(rows)[str(FAULT)] == [2, 2]
    assert all(0 <= number <= MAX_BIGINT for pair in counts(rows).values() for number in pair)
    assert rows.one("select count(*) from pgbroker.error_delta") == 0


def test_error_is_counted_without_its_execution(gateway, rows, job_rows):
    add_delta(rows, job_rows, seen=2, job_id=4711)
    aggregate(gateway)
    held = group(rows)
    assert (held["seen_count"], held["error_class"], held["traceback"], held["sampled_at"]) == (2, "", None, None)
    fail(gateway, job_rows)
    aggregate(gateway)
    assert group(rows)["error_class"] == "shop.Refused"
    assert group(rows)["traceback"] == "Traceback …"


def test_traceback_is_updated_hourly_and_message_always(gateway, rows, job_rows):
    fail(gateway, job_rows)
    aggregate(gateway)
    fail(gateway, job_rows, message="later", traceback="a later one")
    aggregate(gateway)
    assert (group(rows)["message"], group(rows)["traceback"]) == ("later", "Traceback …")
    rows.run("update pgbroker.error_group set sampled_at = sampled_at - interval '61 minutes'")
    fail(gateway, job_rows, traceback="much later")
    aggregate(gateway)
    assert group(rows)["traceback"] == "much later"


def test_failure_without_traceback_keeps_previous_sample(gateway, rows, job_rows):
    fail(gateway, job_rows)
    aggregate(gateway)
    rows.run("update pgbroker.error_group set sampled_at = sampled_at - interval '61 minutes'")
    fail(gateway, job_rows, traceback=None)
    aggregate(gateway)
    assert (group(rows)["traceback"], group(rows)["seen_count"]) == ("Traceback …", 2)


def test_uncommitted_aggregation_is_repeated_later(gateway, rows, job_rows):
    """The connection is terminated between aggregating and committing."""
    fail(gateway, job_rows)
    with pytest.raises(psycopg.OperationalError), gateway.transaction():  # noqa: PT012
        assert aggregate_error_deltas(gateway, 10) == 1
        rows.run("select pg_terminate_backend(%s::int, 60000)", gateway.connection.info.backend_pid)
        gateway.connection.execute("select 1")
    assert counts(rows) == {}
    aggregate(rows.gateway)
    assert_counts_match(rows)


def test_concurrent_aggregations_count_everything_once(gateway, other_gateway, rows, job_rows):
    redrive(other_gateway, fail(other_gateway, job_rows, count=3)[:1])
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            assert aggregate_error_deltas(gateway, 1) == 1
            other = pool.submit(aggregate, other_gateway)
            wait_until(lambda: is_waiting(rows, other_gateway), "the second aggregation waits for the first")
        # The redrive's negative delta is applied after the failure that it offsets.
        assert other.result(60) == 1
    assert counts(rows) == {str(FAULT): [3, 2]}
    assert_counts_match(rows)


def is_waiting(rows, gateway):
    pid = gateway.connection.info.backend_pid
    return rows.one("select true from pg_locks where pid = %s and not granted limit 1", pid)


@pytest.mark.parametrize("action", [fail, redrive, discard], ids=lambda action: action.__name__)
def test_changes_during_aggregation_do_not_wait_and_are_counted_later(gateway, other_gateway, rows, job_rows, action):
    ids = fail(gateway, job_rows, count=3)
    other_gateway.connection.execute("set lock_timeout = '2s'")
    with gateway.transaction():
        assert aggregate_error_deltas(gateway, 10) == 1
        action(other_gateway, *([job_rows] if action is fail else [ids[:2]]))
    assert counts(rows) == {str(FAULT): [3, 3]}
    aggregate(gateway)
    assert_counts_match(rows)


@pytest.mark.parametrize("batch", [1, 2, 1000])
def test_locked_group_is_skipped_without_delaying_other_groups(gateway, other_gateway, rows, job_rows, batch):
    fail(gateway, job_rows), fail(gateway, job_rows, OTHER)
    aggregate(gateway)
    held = fail(gateway, job_rows, count=2)
    fail(gateway, job_rows, OTHER)
    redrive(gateway, held)
    gateway.connection.execute("set lock_timeout = '2s'")
    with other_gateway.transaction():
        other_gateway.connection.execute(
            "select from pgbroker.error_group where fingerprint = %s for no key update", [FAULT]
        )
        while aggregate(gateway, batch):
            pass
        assert counts(rows) == {str(FAULT): [1, 1], str(OTHER): [2, 2]}
    while aggregate(gateway, batch):
        pass
    assert_counts_match(rows)


def test_aggregation_does_not_deadlock_with_transaction_locking_two_groups(gateway, other_gateway, rows, job_rows):
    fail(gateway, job_rows, 1), fail(gateway, job_rows, 2)
    aggregate(gateway)
    fail(gateway, job_rows, 1), fail(gateway, job_rows, 2)
    hold = "select from pgbroker.error_group where fingerprint = %s for no key update nowait"
    with other_gateway.transaction():
        other_gateway.connection.execute(hold, [2])
        assert aggregate(gateway) == 1
        other_gateway.connection.execute(hold, [1])
    assert aggregate(gateway) == 1
    assert_counts_match(rows)


def test_counts_are_exact_after_concurrent_load(rows, job_rows, broker_database):
    gateways = [open_gateway("default", f"test worker {number}") for number in range(4)]
    all_job_rows = [JobRows(Rows(gateway)) for gateway in gateways]
    for number, own in enumerate(all_job_rows):
        own.queue = own.rows.queue(f"queue-{number}")

    def work(number):
        gateway = gateways[number]
        for iteration in range(15):
            ids = fail(gateway, all_job_rows[number], FAULT if (iteration + number) % 2 else OTHER, count=4)
            redrive(gateway, ids[:1])
            discard(gateway, ids[1:2])
            aggregate(gateway, 3)

    with ThreadPoolExecutor(4) as pool:
        for done in [pool.submit(work, number) for number in range(4)]:
            done.result(60)
    while aggregate(gateways[0]):
        pass
    assert_counts_match(rows)
    for gateway in gateways:
        gateway.connection.close()


def age(rows, days=100):
    rows.run("update pgbroker.error_group set last_seen_at = last_seen_at - %s * interval '1 day'", days)


def test_old_group_is_pruned_with_its_members(gateway, rows, job_rows):
    fail(gateway, job_rows, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    assert ErrorGroupPruner().tick(gateway, 10).moved == 0
    age(rows)
    assert ErrorGroupPruner().tick(gateway, 10).moved == 1
    assert (counts(rows), member_counts(rows)) == ({}, {})


@pytest.mark.parametrize("mark", ["dead_count = 1", "muted_at = now()", "note = 'known'", "quarantined_at = now()"])
def test_groups_with_dead_letters_or_operator_marks_are_not_pruned(gateway, rows, job_rows, mark):
    fail(gateway, job_rows, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    age(rows)
    rows.run(f"update pgbroker.error_group set {mark}")
    assert ErrorGroupPruner().tick(gateway, 10).moved == 0


def test_group_with_parked_jobs_is_not_pruned(gateway, rows, job_rows):
    fail(gateway, job_rows, next_state=JobState.PARKED)
    fail(gateway, job_rows, OTHER, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    age(rows)
    assert ErrorGroupPruner().tick(gateway, 10).moved == 1
    assert counts(rows) == {str(FAULT): [1, 0]}
    rows.run("update pgbroker.job set state = 0, parked_on = null, parked_reason = null where state = 4")
    assert ErrorGroupPruner().tick(gateway, 10).moved == 1


def test_pruning_is_bounded(gateway, rows, job_rows):
    for fingerprint in range(1, 6):
        fail(gateway, job_rows, fingerprint, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    age(rows)
    tick_result = [ErrorGroupPruner().tick(gateway, 2) for _ in range(3)]
    assert [(each.moved, each.has_more) for each in tick_result] == [(2, True), (2, True), (1, False)]


def test_groups_are_not_pruned_without_retention_limit(gateway, rows, job_rows, settings):
    settings.PGBROKER = {**settings.PGBROKER, "RETENTION_DAYS": None}
    fail(gateway, job_rows, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    age(rows, 10_000)
    assert ErrorGroupPruner().tick(gateway, 10).moved == 0


def test_group_seen_again_during_pruning_is_recreated(gateway, other_gateway, rows, job_rows):
    fail(gateway, job_rows, next_state=JobState.SCHEDULED)
    aggregate(gateway)
    age(rows)
    fail(gateway, job_rows)
    with gateway.transaction():
        assert ErrorGroupPruner().tick(gateway, 10).moved == 1
        assert aggregate(other_gateway) == 0
    assert aggregate(other_gateway) == 1
    assert counts(rows) == member_counts(rows) == {str(FAULT): [1, 1]}
