"""Groups of errors hold exactly what happened, whoever counts at the same time and whatever is in between."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.error_groups import ErrorGrouper, ErrorPruner
from django_pgbroker.runtime.connections import open_gateway
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.failures.error_groups import fold_error_deltas
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until
from tests.store.jobs import Shop, verdict

FAULT, OTHER = 0x5EED, 0xFADE


@pytest.fixture
def shop(rows):
    return Shop(rows)


def fail(gateway, shop, fingerprint=FAULT, *, next_state=JobState.DEAD, count=1, **fields):
    """Jobs that fail with this fingerprint; their ids."""
    for _ in range(count):
        shop.job()
    claims = shop.claim(gateway, count)
    told = {"error_class": "shop.Refused", "message": "the bank refused", "traceback": "Traceback …", **fields}
    error = ErrorRecord(fingerprint=fingerprint, **told)
    verdicts = [verdict(claim, Outcome.FAILED, next_state, error=error) for claim in claims]
    assert not any(acknowledge_jobs(gateway, verdicts))
    return [claim.id for claim in claims]


def redrive(gateway, ids):
    with gateway.transaction():
        gateway.fetch(
            "redrive_jobs", {"ids": as_array(ids), "keep_attempts": False, "timeout_seconds": 60, "is_revival": False}
        )


def discard(gateway, ids):
    with gateway.transaction():
        gateway.fetch("discard_jobs", {"ids": as_array(ids), "actor": "ada", "reason": None})


def as_array(ids):
    return "{" + ",".join(map(str, ids)) + "}"


def fold(gateway, batch=1000):
    with gateway.transaction():
        return fold_error_deltas(gateway, batch)


def group(rows, fingerprint=FAULT):
    return rows.one("select to_jsonb(held) from pgbroker.error_group as held where fingerprint = %s", fingerprint)


def counts(rows):
    """Seen and dead by fingerprint, as the groups have them."""
    return rows.one(
        "select coalesce(jsonb_object_agg(fingerprint, array[seen_count, dead_count]), '{}') from pgbroker.error_group"
    )


def truth(rows):
    """The same, counted from the history and the dead letters; and by members."""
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


def assert_true(rows):
    assert rows.one("select count(*) from pgbroker.error_delta") == 0
    assert counts(rows) == member_counts(rows) == truth(rows)


def test_a_group_tells_what_happened_how_often_and_since_when(gateway, rows, shop):
    first = fail(gateway, shop, next_state=JobState.SCHEDULED)[0]
    last = fail(gateway, shop, count=2, message="the bank refused 7")[-1]

    assert ErrorGrouper().tick(gateway, 100).moved == 2

    held = group(rows)
    assert (held["error_class"], held["message"], held["traceback"]) == (
        "shop.Refused", "the bank refused 7", "Traceback …",
    )  # fmt: skip
    assert (held["seen_count"], held["dead_count"], held["last_job_id"]) == (3, 2, last)
    ended = "select min(finished_at) from pgbroker.execution where job_id = %s"
    assert rows.one("select first_seen_at from pgbroker.error_group") == rows.one(ended, first)
    assert rows.one("select last_seen_at from pgbroker.error_group") == rows.one(ended, last)
    assert_true(rows)


def test_members_are_told_apart_by_queue(gateway, rows, shop):
    fail(gateway, shop)
    other = Shop(rows)
    other.queue = rows.queue("other")
    fail(gateway, other, count=2)
    fold(gateway)
    found = "select seen_count from pgbroker.error_group_member where queue_id = %s"
    assert (rows.one(found, shop.queue), rows.one(found, other.queue)) == (1, 2)
    assert_true(rows)


def test_what_goes_back_or_is_discarded_is_dead_no_more(gateway, rows, shop):
    first, second, *_ = fail(gateway, shop, count=4)
    fold(gateway)
    redrive(gateway, [first])
    discard(gateway, [second])
    fold(gateway)
    assert counts(rows) == {str(FAULT): [4, 2]}
    assert_true(rows)


def test_what_dies_and_goes_back_between_two_ticks_is_counted_once(gateway, rows, shop):
    redrive(gateway, fail(gateway, shop, count=3))
    fold(gateway)
    assert counts(rows) == {str(FAULT): [3, 0]}


@pytest.mark.parametrize("batch", [1, 2, 1000])
def test_the_size_of_the_batches_does_not_matter(gateway, rows, shop, batch):
    ids = fail(gateway, shop, count=3) + fail(gateway, shop, OTHER, count=2)
    redrive(gateway, ids[:2])
    discard(gateway, ids[-1:])
    fail(gateway, shop, count=2)
    while fold(gateway, batch):
        pass
    assert_true(rows)


def test_a_dead_letter_from_before_there_were_groups_makes_no_group_when_it_goes_back(gateway, rows, shop):
    ids = fail(gateway, shop)
    rows.run("delete from pgbroker.error_delta")
    redrive(gateway, ids)
    fold(gateway)
    assert counts(rows) == {}
    assert member_counts(rows) == {}
    assert rows.one("select count(*) from pgbroker.error_delta") == 0


def test_what_is_taken_back_of_a_member_that_is_not_there_makes_none(gateway, rows, shop):
    ids = fail(gateway, shop)
    fold(gateway)
    rows.run("delete from pgbroker.error_group_member")
    redrive(gateway, ids)
    fold(gateway)
    assert counts(rows) == {str(FAULT): [1, 0]}
    assert member_counts(rows) == {}


def test_a_group_never_has_fewer_dead_letters_than_none(gateway, rows, shop):
    before = fail(gateway, shop)
    rows.run("delete from pgbroker.error_delta")
    fail(gateway, shop, next_state=JobState.SCHEDULED)
    fold(gateway)
    redrive(gateway, before)
    fold(gateway)
    assert counts(rows) == member_counts(rows) == {str(FAULT): [1, 0]}


def add_delta(rows, shop, fingerprint=FAULT, *, seen=1, died=0, job_id=1):
    rows.run(
        "insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at,"
        " job_id, lease_token) select %s, min(id), %s, %s, %s, %s, now(), %s, 1 from pgbroker.tenant",
        fingerprint, shop.queue, shop.job_type, seen, died, job_id,
    )  # fmt: skip


LARGEST = 2**63 - 1


@pytest.mark.parametrize(
    "delta",
    [
        (0, 1, 1), (-42, 1, 1), (-LARGEST, LARGEST, LARGEST), (OTHER, -5, 0), (OTHER, 0, -LARGEST),
        (OTHER, LARGEST, LARGEST), (OTHER, LARGEST, -LARGEST),
    ],
)  # fmt: skip
def test_no_delta_stops_the_counting_of_the_others(gateway, rows, shop, delta):
    fingerprint, seen, died = delta
    for _ in range(2):
        add_delta(rows, shop, fingerprint, seen=seen, died=died)
        fail(gateway, shop)
        add_delta(rows, shop, fingerprint, seen=seen, died=died)
        fold(gateway)
    assert counts(rows)[str(FAULT)] == [2, 2]
    assert all(0 <= number <= LARGEST for pair in counts(rows).values() for number in pair)
    assert rows.one("select count(*) from pgbroker.error_delta") == 0


def test_an_error_whose_execution_is_gone_is_counted_all_the_same(gateway, rows, shop):
    add_delta(rows, shop, seen=2, job_id=4711)
    fold(gateway)
    held = group(rows)
    assert (held["seen_count"], held["error_class"], held["traceback"], held["sampled_at"]) == (2, "", None, None)
    fail(gateway, shop)
    fold(gateway)
    assert group(rows)["error_class"] == "shop.Refused"
    assert group(rows)["traceback"] == "Traceback …"


def test_the_traceback_is_renewed_once_an_hour_and_the_message_always(gateway, rows, shop):
    fail(gateway, shop)
    fold(gateway)
    fail(gateway, shop, message="later", traceback="a later one")
    fold(gateway)
    assert (group(rows)["message"], group(rows)["traceback"]) == ("later", "Traceback …")
    rows.run("update pgbroker.error_group set sampled_at = sampled_at - interval '61 minutes'")
    fail(gateway, shop, traceback="much later")
    fold(gateway)
    assert group(rows)["traceback"] == "much later"


def test_a_failure_without_an_error_is_no_sample_and_takes_none_away(gateway, rows, shop):
    fail(gateway, shop)
    fold(gateway)
    rows.run("update pgbroker.error_group set sampled_at = sampled_at - interval '61 minutes'")
    fail(gateway, shop, traceback=None)
    fold(gateway)
    assert (group(rows)["traceback"], group(rows)["seen_count"]) == ("Traceback …", 2)


def test_what_was_not_committed_is_counted_later(gateway, rows, shop):
    """The process is killed between the counting and its commit."""
    fail(gateway, shop)
    with pytest.raises(psycopg.OperationalError), gateway.transaction():  # noqa: PT012
        assert fold_error_deltas(gateway, 10) == 1
        rows.run("select pg_terminate_backend(%s::int, 60000)", gateway.connection.info.backend_pid)
        gateway.connection.execute("select 1")
    assert counts(rows) == {}
    fold(rows.gateway)
    assert_true(rows)


def test_two_folds_at_once_count_everything_once(gateway, rival, rows, shop):
    redrive(rival, fail(rival, shop, count=3)[:1])
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            assert fold_error_deltas(gateway, 1) == 1
            other = pool.submit(fold, rival)
            wait_until(lambda: is_waiting(rows, rival), "the second fold waits for the first")
        # what takes one back is counted after what it takes back
        assert other.result(60) == 1
    assert counts(rows) == {str(FAULT): [3, 2]}
    assert_true(rows)


def is_waiting(rows, gateway):
    pid = gateway.connection.info.backend_pid
    return rows.one("select true from pg_locks where pid = %s and not granted limit 1", pid)


@pytest.mark.parametrize("act", [fail, redrive, discard], ids=lambda act: act.__name__)
def test_what_happens_beside_a_fold_waits_for_nothing_and_is_counted_next_time(gateway, rival, rows, shop, act):
    ids = fail(gateway, shop, count=3)
    rival.connection.execute("set lock_timeout = '2s'")
    with gateway.transaction():
        assert fold_error_deltas(gateway, 10) == 1
        act(rival, *([shop] if act is fail else [ids[:2]]))
    assert counts(rows) == {str(FAULT): [3, 3]}
    fold(gateway)
    assert_true(rows)


@pytest.mark.parametrize("batch", [1, 2, 1000])
def test_a_group_that_an_operator_holds_waits_with_all_its_errors_and_no_other_does(gateway, rival, rows, shop, batch):
    fail(gateway, shop), fail(gateway, shop, OTHER)
    fold(gateway)
    held = fail(gateway, shop, count=2)
    fail(gateway, shop, OTHER)
    redrive(gateway, held)
    gateway.connection.execute("set lock_timeout = '2s'")
    with rival.transaction():
        rival.connection.execute("select from pgbroker.error_group where fingerprint = %s for no key update", [FAULT])
        while fold(gateway, batch):
            pass
        assert counts(rows) == {str(FAULT): [1, 1], str(OTHER): [2, 2]}
    while fold(gateway, batch):
        pass
    assert_true(rows)


def test_who_holds_two_groups_one_after_the_other_never_meets_the_counting(gateway, rival, rows, shop):
    fail(gateway, shop, 1), fail(gateway, shop, 2)
    fold(gateway)
    fail(gateway, shop, 1), fail(gateway, shop, 2)
    hold = "select from pgbroker.error_group where fingerprint = %s for no key update nowait"
    with rival.transaction():
        rival.connection.execute(hold, [2])
        assert fold(gateway) == 1
        rival.connection.execute(hold, [1])
    assert fold(gateway) == 1
    assert_true(rows)


def test_many_at_once_end_with_the_truth(rows, shop, broker_database):
    gateways = [open_gateway("default", f"test worker {number}") for number in range(4)]
    shops = [Shop(Rows(gateway)) for gateway in gateways]
    for number, own in enumerate(shops):
        own.queue = own.rows.queue(f"queue-{number}")

    def work(number):
        gateway = gateways[number]
        for turn in range(15):
            ids = fail(gateway, shops[number], FAULT if (turn + number) % 2 else OTHER, count=4)
            redrive(gateway, ids[:1])
            discard(gateway, ids[1:2])
            fold(gateway, 3)

    with ThreadPoolExecutor(4) as pool:
        for done in [pool.submit(work, number) for number in range(4)]:
            done.result(60)
    while fold(gateways[0]):
        pass
    assert_true(rows)
    for gateway in gateways:
        gateway.connection.close()


def age(rows, days=100):
    rows.run("update pgbroker.error_group set last_seen_at = last_seen_at - %s * interval '1 day'", days)


def test_what_nobody_has_seen_for_long_is_forgotten_with_its_members(gateway, rows, shop):
    fail(gateway, shop, next_state=JobState.SCHEDULED)
    fold(gateway)
    assert ErrorPruner().tick(gateway, 10).moved == 0
    age(rows)
    assert ErrorPruner().tick(gateway, 10).moved == 1
    assert (counts(rows), member_counts(rows)) == ({}, {})


@pytest.mark.parametrize("mark", ["dead_count = 1", "muted_at = now()", "note = 'known'", "quarantined_at = now()"])
def test_what_people_have_marked_or_must_still_decide_about_stays(gateway, rows, shop, mark):
    fail(gateway, shop, next_state=JobState.SCHEDULED)
    fold(gateway)
    age(rows)
    rows.run(f"update pgbroker.error_group set {mark}")
    assert ErrorPruner().tick(gateway, 10).moved == 0


def test_what_jobs_are_parked_on_stays_until_they_are_released(gateway, rows, shop):
    fail(gateway, shop, next_state=JobState.PARKED)
    fail(gateway, shop, OTHER, next_state=JobState.SCHEDULED)
    fold(gateway)
    age(rows)
    assert ErrorPruner().tick(gateway, 10).moved == 1
    assert counts(rows) == {str(FAULT): [1, 0]}
    rows.run("update pgbroker.job set state = 0, parked_on = null, parked_reason = null where state = 4")
    assert ErrorPruner().tick(gateway, 10).moved == 1


def test_pruning_is_bounded(gateway, rows, shop):
    for fingerprint in range(1, 6):
        fail(gateway, shop, fingerprint, next_state=JobState.SCHEDULED)
    fold(gateway)
    age(rows)
    swept = [ErrorPruner().tick(gateway, 2) for _ in range(3)]
    assert [(each.moved, each.has_more) for each in swept] == [(2, True), (2, True), (1, False)]


def test_with_a_history_without_end_groups_have_none(gateway, rows, shop, settings):
    settings.PGBROKER = {**settings.PGBROKER, "RETENTION_DAYS": None}
    fail(gateway, shop, next_state=JobState.SCHEDULED)
    fold(gateway)
    age(rows, 10_000)
    assert ErrorPruner().tick(gateway, 10).moved == 0


def test_a_group_that_is_seen_while_it_would_be_forgotten_is_there_with_what_was_seen(gateway, rival, rows, shop):
    fail(gateway, shop, next_state=JobState.SCHEDULED)
    fold(gateway)
    age(rows)
    fail(gateway, shop)
    with gateway.transaction():
        assert ErrorPruner().tick(gateway, 10).moved == 1
        assert fold(rival) == 0
    assert fold(rival) == 1
    assert counts(rows) == member_counts(rows) == {str(FAULT): [1, 1]}
