"""Test creating time partitions: UTC bounds, moving rows out of the default partition, and concurrency."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import pairwise

import psycopg
import pytest

from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import Partition, ensure_partitions, list_partitions

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

INSERT_EXECUTION = """
insert into pgbroker.execution
    (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome)
values (1, %s, 1, 1, 1, %s, %s, 1, 1)
"""
INSERT_ARCHIVED = """
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
) values (%s, 1, 1, 1, %s, %s, %s, 10, 0, 1, 3, 0, 0, 1, '{}')
"""


@pytest.fixture
def gateway(broker_database: None) -> Iterator[Gateway]:
    opened = open_gateway("default", "test")
    yield opened
    opened.connection.close()


@pytest.fixture
def bare(gateway: Gateway) -> Iterator[Gateway]:
    """A gateway that sees only the default partitions, in a transaction that is rolled back at teardown."""
    with gateway.connection.transaction(force_rollback=True):
        drop_partitions(gateway)
        yield gateway


def drop_partitions(gateway: Gateway) -> None:
    for partition in list_partitions(gateway):
        if not partition.is_default:
            gateway.connection.execute(f"drop table pgbroker.{partition.name}")  # type: ignore[call-overload]


def set_clock(gateway: Gateway, instant: str) -> None:
    """Freeze ``pgbroker.clock()`` at the given time."""
    gateway.connection.execute(
        "create or replace function pgbroker.clock() returns timestamptz"
        f" language sql stable as $$ select timestamptz '{instant}' $$"  # type: ignore[arg-type]
    )


def put_execution(gateway: Gateway, finished_at: str, token: int = 1) -> None:
    gateway.connection.execute(INSERT_EXECUTION, [token, finished_at, finished_at])


def partitions_of_rows(gateway: Gateway, table: str) -> list[str]:
    """Return the name of the partition of each row."""
    rows = gateway.connection.execute(f"select tableoid::regclass::text from pgbroker.{table} order by finished_at")  # type: ignore[arg-type]
    return [name.removeprefix("pgbroker.") for (name,) in rows]


def names(gateway: Gateway, parent: str = "execution") -> list[str]:
    return [each.name for each in list_partitions(gateway) if each.parent == parent and not each.is_default]


def bounds(gateway: Gateway, parent: str) -> list[tuple[datetime | None, datetime | None]]:
    return [
        (each.lower, each.upper) for each in list_partitions(gateway) if each.parent == parent and not each.is_default
    ]


@pytest.mark.parametrize(
    ("period", "now", "expected"),
    [
        ("week", "2026-12-02 12:00+00", ["2026w49", "2026w50"]),
        ("week", "2027-01-01 00:00+00", ["2026w53", "2027w01"]),
        ("week", "2026-12-06 23:59:59+00", ["2026w49", "2026w50"]),
        ("week", "2026-12-07 00:00+00", ["2026w50", "2026w51"]),
        ("month", "2026-12-10 12:00+00", ["202612"]),
        ("month", "2026-12-26 12:00+00", ["202612", "202701"]),
        ("day", "2028-02-27 12:00+00", ["20280227", "20280228", "20280229", "20280301", "20280302", "20280303",
                                        "20280304", "20280305"]),
    ],
)  # fmt: skip
def test_partitions_cover_current_period_and_next_seven_days(
    bare: Gateway, period: str, now: str, expected: list[str]
) -> None:
    set_clock(bare, now)

    created = ensure_partitions(bare, period)

    assert names(bare) == [f"execution_{each}" for each in expected]
    assert names(bare, "archived_job_finished") == [f"archived_job_finished_{each}" for each in expected]
    assert sorted(created) == sorted(names(bare) + names(bare, "archived_job_finished"))


def test_a_second_call_creates_nothing(bare: Gateway) -> None:
    ensure_partitions(bare, "week")

    assert ensure_partitions(bare, "week") == []


def test_bounds_are_utc_and_weeks_start_monday_in_any_session_time_zone(bare: Gateway) -> None:
    set_clock(bare, "2026-12-02 12:00+00")
    bare.connection.execute("set local timezone = 'Asia/Tokyo'")
    bare.connection.execute("set local datestyle = 'SQL, DMY'")

    assert "execution_2026w49" in ensure_partitions(bare, "week")

    bare.connection.execute("set local datestyle = 'ISO'")
    assert bounds(bare, "execution")[0] == (datetime(2026, 11, 30, tzinfo=UTC), datetime(2026, 12, 7, tzinfo=UTC))


def test_bounds_do_not_move_with_daylight_saving(bare: Gateway) -> None:
    set_clock(bare, "2026-10-24 12:00+00")
    bare.connection.execute("set local timezone = 'Europe/Berlin'")

    ensure_partitions(bare, "day", days_ahead=3)

    # Compare in UTC: in Python, times in the repeated DST hour never equal times in another zone.
    assert [lower for lower, _ in bounds(bare, "execution")] == [
        datetime(2026, 10, day, tzinfo=UTC) for day in range(24, 28)
    ]


@pytest.mark.parametrize(
    ("first", "then"), [("day", "week"), ("week", "day"), ("week", "month"), ("month", "day"), ("month", "week")]
)
def test_changing_period_adds_only_uncovered_ranges(bare: Gateway, first: str, then: str) -> None:
    set_clock(bare, "2026-11-27 12:00+00")
    ensure_partitions(bare, first)
    before = set(names(bare))

    ensure_partitions(bare, then, days_ahead=40)

    assert before < set(names(bare))
    for parent in ("execution", "archived_job_finished"):
        covered = bounds(bare, parent)
        assert all(upper == following for (_, upper), (following, _) in pairwise(covered))
        assert covered[0][0] <= datetime(2026, 11, 27, tzinfo=UTC)
        assert covered[-1][1] > datetime(2027, 1, 6, tzinfo=UTC)


def test_rows_in_default_partition_move_to_new_partition(bare: Gateway) -> None:
    put_execution(bare, "2026-12-02 12:00+00")
    bare.connection.execute(INSERT_ARCHIVED, [7, *["2026-12-06 23:59:59.999999+00"] * 3])
    assert (partitions_of_rows(bare, "execution"), partitions_of_rows(bare, "archived_job")) == (
        ["execution_default"],
        ["archived_job_finished_default"],
    )
    set_clock(bare, "2026-12-02 12:00:01+00")

    ensure_partitions(bare, "week")

    assert partitions_of_rows(bare, "execution") == ["execution_2026w49"]
    assert partitions_of_rows(bare, "archived_job") == ["archived_job_finished_2026w49"]


def test_past_periods_with_rows_get_partitions_later(bare: Gateway) -> None:
    for token, day in enumerate(["2026-10-15", "2026-11-18", "2026-11-19"]):
        put_execution(bare, f"{day} 12:00+00", token)
    set_clock(bare, "2026-12-02 12:00+00")

    created = ensure_partitions(bare, "week")

    assert partitions_of_rows(bare, "execution") == ["execution_2026w42", "execution_2026w47", "execution_2026w47"]
    assert "archived_job_finished_2026w42" not in created


def test_rows_with_extreme_dates_stay_in_default_partition(bare: Gateway) -> None:
    set_clock(bare, "2026-12-02 12:00+00")
    for token, instant in enumerate(
        ["1970-01-01 00:00+00", "2262-04-11 00:00+00", "200000-01-01 00:00+00", "infinity"]
    ):
        put_execution(bare, instant, token)

    assert ensure_partitions(bare, "week") != []

    assert partitions_of_rows(bare, "execution") == ["execution_default"] * 4


@pytest.mark.parametrize("now", ["9999-12-30 12:00+00", "200000-02-29 12:00+00"])
def test_partitions_are_created_beyond_python_date_range(bare: Gateway, now: str) -> None:
    set_clock(bare, now)

    assert len(ensure_partitions(bare, "week")) == 4
    assert ensure_partitions(bare, "week") == []
    assert list_partitions(bare)[-1].upper is None


def test_period_over_move_limit_is_skipped(bare: Gateway) -> None:
    for token in range(4):
        put_execution(bare, "2026-12-02 11:00+00", token)
    set_clock(bare, "2026-12-02 12:00+00")

    created = ensure_partitions(bare, "week", move_limit=3)

    assert created == ["archived_job_finished_2026w49", "archived_job_finished_2026w50", "execution_2026w50"]
    assert partitions_of_rows(bare, "execution") == ["execution_default"] * 4
    assert ensure_partitions(bare, "week", move_limit=4) == ["execution_2026w49"]


def test_name_of_detached_partition_gets_numeric_suffix(bare: Gateway) -> None:
    set_clock(bare, "2026-12-02 12:00+00")
    ensure_partitions(bare, "week")
    bare.connection.execute("alter table pgbroker.execution detach partition pgbroker.execution_2026w49")

    assert ensure_partitions(bare, "week") == ["execution_2026w49_2"]


def test_list_partitions_returns_defaults_first_with_bounds(bare: Gateway) -> None:
    set_clock(bare, "2026-12-10 12:00+00")
    ensure_partitions(bare, "month")

    december, january = datetime(2026, 12, 1, tzinfo=UTC), datetime(2027, 1, 1, tzinfo=UTC)
    assert list_partitions(bare) == [
        Partition("archived_job_finished", "archived_job_finished_default", None, None, True),
        Partition("archived_job_finished", "archived_job_finished_202612", december, january, False),
        Partition("execution", "execution_default", None, None, True),
        Partition("execution", "execution_202612", december, january, False),
    ]


def test_a_new_partition_has_the_keys_of_its_parent(bare: Gateway) -> None:
    set_clock(bare, "2026-12-02 12:00+00")
    ensure_partitions(bare, "week")
    put_execution(bare, "2026-12-02 12:00+00")

    with pytest.raises(psycopg.errors.UniqueViolation):
        put_execution(bare, "2026-12-02 12:00+00")


def test_lock_timeout_from_reader_leaves_no_orphan_table(gateway: Gateway) -> None:
    with open_gateway("default", "reader").connection as reader:
        reader.execute("begin")
        reader.execute("select count(*) from pgbroker.execution")
        before = list_partitions(gateway)
        tables = "select count(*) from pg_tables where starts_with(tablename, 'execution_')"
        tables_before = gateway.connection.execute(tables).fetchone()

        with pytest.raises(psycopg.errors.LockNotAvailable):
            ensure_partitions(gateway, "week", days_ahead=60)

        made = [each.name for each in set(list_partitions(gateway)) - set(before) if each.parent == "execution"]
        assert made == []
        assert gateway.connection.execute(tables).fetchone() == tables_before
    drop_partitions(gateway)
    ensure_partitions(gateway, "week")


def test_concurrent_calls_create_each_partition_once(gateway: Gateway) -> None:
    wanted = ensure_names(gateway)
    drop_partitions(gateway)
    start = threading.Barrier(4)

    def build() -> list[str]:
        mine = open_gateway("default", "builder")
        try:
            start.wait(timeout=30)
            return ensure_partitions(mine, "week")
        finally:
            mine.connection.close()

    with ThreadPoolExecutor(4) as pool:
        created = [name for future in [pool.submit(build) for _ in range(4)] for name in future.result(timeout=60)]

    assert sorted(created) == wanted
    assert sorted(ensure_names(gateway)) == wanted


def ensure_names(gateway: Gateway) -> list[str]:
    ensure_partitions(gateway, "week")
    return sorted(each.name for each in list_partitions(gateway) if not each.is_default)


def test_rows_inserted_during_partition_creation_are_kept(gateway: Gateway) -> None:
    """Writers keep inserting while the partitions for their rows are created and attached."""
    drop_partitions(gateway)
    stop = threading.Event()

    def write(worker: int) -> int:
        mine = open_gateway("default", "writer")
        try:
            written = 0
            while not stop.is_set():
                written += 1
                mine.connection.execute(
                    "insert into pgbroker.execution (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at,"
                    " finished_at, attempt, outcome) values (%s, %s, 1, 1, 1, now(), now(), 1, 1)",
                    [worker, written],
                )
            return written
        finally:
            mine.connection.close()

    with ThreadPoolExecutor(2) as pool:
        writers = [pool.submit(write, worker) for worker in range(2)]
        try:
            wait_for_rows(gateway, 50)
            created = ensure_partitions(gateway, "week")
            wait_for_rows(gateway, 100)
        finally:
            stop.set()
        written = sum(writer.result(timeout=30) for writer in writers)

    assert len(created) == 4
    assert gateway.connection.execute("select count(*) from pgbroker.execution").fetchone() == (written,)
    assert gateway.connection.execute("select count(*) from pgbroker.execution_default").fetchone() == (0,)


def wait_for_rows(gateway: Gateway, count: int) -> None:
    deadline = time.monotonic() + 20
    while gateway.connection.execute("select count(*) >= %s from pgbroker.execution", [count]).fetchone() != (True,):
        assert time.monotonic() < deadline, "the writers write nothing"
