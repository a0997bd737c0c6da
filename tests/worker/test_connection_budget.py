"""Test the connection budget: how many connections workers need and whether the server allows that many."""

from unittest import mock

import pytest
from django.db import connections

from django_pgbroker.domain.errors import ConfigurationError, InvalidOption
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.sessions import ConnectionLimit, find_connection_limits
from django_pgbroker.worker.connection_budget import Budget, fit_connections, make_budget
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from tests.messages import mentioning, mentions, numbers_in

SERVER = ConnectionLimit("server", "", allowed=97, used=10)
ROLE = ConnectionLimit("role", "shop", allowed=20, used=3)
DATABASE = ConnectionLimit("database", "shop_db", allowed=50, used=45)


@pytest.fixture
def count_connections(broker_database, declare, settings):
    declare("tests.thread")(lambda: None)
    declare("tests.process", executor="process")(lambda: None)

    def count(slots, processes=1, *, children=0, has_listener, has_maintenance, pool):
        settings.PGBROKER = {"LISTEN": has_listener}
        types = ("tests.thread",) * bool(slots) + ("tests.process",) * bool(children)
        options = WorkerOptions(parse_queues("default"), slots or 1, child_processes=children or 1, types=types)
        with mock.patch.dict(connections["default"].settings_dict["OPTIONS"], pool=pool):
            return make_budget(options, processes, with_maintenance=has_maintenance, query_limits=False).needed

    return count


@pytest.mark.parametrize(
    ("concurrency", "processes", "has_listener", "has_maintenance", "needed"),
    [
        # Two per process and one per slot. Only two processes run maintenance.
        (10, 1, True, True, 2 + 1 + 10),
        (10, 1, False, True, 2 + 1 + 10),
        (10, 1, True, False, 2 + 10),
        (10, 3, True, True, 3 * (2 + 10) + 2),
        (1, 64, False, False, 64 * (2 + 1)),
    ],
)
def test_connection_count_includes_process_overhead_and_slots(
    count_connections, *, concurrency, processes, has_listener, has_maintenance, needed
):
    counted = count_connections(
        concurrency, processes, has_listener=has_listener, has_maintenance=has_maintenance, pool=None
    )
    assert counted == needed


@pytest.mark.parametrize(
    ("pool", "concurrency", "handlers"),
    [
        (False, 10, 10),
        (True, 10, 4),
        (True, 2, 4),  # the pool keeps four connections open
        ({"min_size": 2, "max_size": 6}, 10, 6),
        ({"min_size": 2, "max_size": 6}, 3, 3),
        ({"min_size": 2, "max_size": 6}, 1, 2),
        ({"min_size": 8, "max_size": None}, 10, 8),
        ({"timeout": 5}, 10, 4),
    ],
)
def test_connection_pool_bounds_handler_connections(count_connections, pool, concurrency, handlers):
    assert count_connections(concurrency, has_listener=True, has_maintenance=False, pool=pool) == 2 + handlers


@pytest.mark.parametrize(
    ("pool", "slots", "children", "handlers"),
    [(None, 10, 4, 14), (None, 0, 4, 4), ({"min_size": 2, "max_size": 6}, 10, 4, 6 + 4 * 2), (True, 0, 2, 2 * 4)],
)
def test_each_child_process_has_its_own_connection_or_pool(count_connections, pool, slots, children, handlers):
    counted = count_connections(slots, children=children, has_listener=False, has_maintenance=False, pool=pool)
    assert counted == 2 + handlers


def test_unused_executors_are_not_counted(broker_database, declare, settings):
    settings.PGBROKER = {"QUEUES": {"own": {}}, "ASYNC_DATABASE_THREADS": 3, "DEFAULT_QUEUE": "own"}

    @declare(executor="thread")
    def in_a_thread(): ...

    @declare()
    async def on_a_loop(): ...

    @declare(executor="process")
    def in_a_child(): ...

    def needed(*names):
        options = WorkerOptions(
            parse_queues("own"),
            10,
            async_concurrency=100,
            child_processes=4,
            types=tuple(f"tests.{each}" for each in names),
        )
        return make_budget(options, with_maintenance=False, query_limits=False).needed - 2, set(
            numbers_in(options.describe_capacity())
        )

    assert needed("in_a_thread") == (10, {10})
    assert needed("on_a_loop") == (3, {100})
    assert needed("in_a_child") == (4, {4})
    assert needed("in_a_thread", "on_a_loop", "in_a_child") == (17, {10, 100, 4})


def test_budget_over_limit_is_rejected_with_lowest_limit_and_hint():
    Budget(20, [SERVER, ROLE, DATABASE]).check()
    with pytest.raises(ConfigurationError) as refusal:
        Budget(21, [SERVER, ROLE, DATABASE]).check()
    text = str(refusal.value)
    assert mentions(text, 21, "shop", 20, "--processes", "--concurrency")
    assert "OPTIONS['pool']" in text
    with pytest.raises(ConfigurationError, match=mentioning(98, 97, "max_connections")):
        Budget(98, [SERVER]).check()


def test_too_few_free_connections_is_only_a_warning():
    budget = Budget(6, [SERVER, ROLE, DATABASE])
    budget.check()
    assert mentions(budget.warning(), 5, 50, "shop_db")
    assert Budget(5, [SERVER, ROLE, DATABASE]).warning() == ""


@pytest.mark.parametrize(("allowed", "most"), [(20, 10), (10, 5), (97, 87)])
def test_warning_when_workers_leave_no_headroom(allowed, most):
    limits = [ConnectionLimit("role", "shop", allowed, used=0)]
    assert Budget(most, limits).warning() == ""
    assert mentions(Budget(most + 1, limits).warning(), "--max-connections", most, allowed, "shop")


@pytest.fixture
def fit(broker_database, declare):
    """Return a function that fits a worker for some job types to a limit."""
    declare("tests.thread")(lambda: None)
    declare("tests.process", executor="process")(lambda: None)
    declare("tests.hook", on_dead=lambda failure: None)(lambda: None)

    @declare("tests.async")
    async def on_a_loop(): ...

    def fit(limit, *names, **more):
        types = tuple(f"tests.{name}" for name in names)
        options = WorkerOptions(parse_queues("default"), child_processes=4, types=types, max_connections=limit)
        return fit_connections(options, **{"with_maintenance": False, **more})

    return fit


@pytest.mark.parametrize(("limit", "sizes"), [(5, (1, 1, 1)), (11, (3, 3, 3)), (17, (6, 5, 4)), (50, (10, 5, 4))])
def test_limit_shrinks_the_largest_pool_first(fit, limit, sizes):
    options = fit(limit, "thread", "async", "process")
    assert (options.concurrency, options.settings.async_database_threads, options.child_processes) == sizes
    assert options.async_concurrency == 100
    assert make_budget(options, 3, with_maintenance=False, query_limits=False).needed == 3 * (2 + sum(sizes))


def test_limit_reserves_connections_for_hooks_and_metrics(fit, settings):
    assert fit(8, "thread").concurrency == 6
    assert fit(8, "hook").concurrency == 5
    assert fit(8, "thread", with_metrics=True).concurrency == 5
    settings.PGBROKER = {"LISTEN": False}
    assert fit(8, "thread").concurrency == 6


def test_limit_below_the_minimum_is_rejected_with_the_minimum(fit):
    with pytest.raises(InvalidOption, match=mentioning("--max-connections", 5, 4)):
        fit(4, "thread", "async", "process")


def test_operator_can_only_grow_a_pool_within_the_limit(fit):
    assert fit(8, "thread").max_capacity_of(ExecutorKind.THREAD) == 6
    assert fit(30, "thread").max_capacity_of(ExecutorKind.THREAD) == 28


def test_budget_passes_when_limits_are_unknown():
    budget = Budget(1_000_000)
    budget.check()
    assert budget.warning() == ""
    assert set(numbers_in(str(budget))) == {1_000_000}


def test_find_connection_limits_returns_server_limit_and_usage(broker_database, rows):
    superuser, max_connections, kept = (
        rows.one("select rolsuper from pg_roles where rolname = session_user"),
        int(rows.one("show max_connections")),
        int(rows.one("show superuser_reserved_connections")),
    )
    before = {limit.kind: limit for limit in find_connection_limits(CallerGateway("default"))}
    assert before["server"].allowed == (max_connections if superuser else max_connections - kept)
    another = connections["default"].copy()
    try:
        another.ensure_connection()
        after = {limit.kind: limit for limit in find_connection_limits(CallerGateway("default"))}
    finally:
        another.close()
    # Other test runs may share this server.
    assert 1 <= before["server"].used < after["server"].allowed
    assert after["server"].used >= 2, "the querying connection isn't counted, but the other two are"


def test_limits_are_not_queried_behind_a_pooler(broker_database, django_assert_num_queries):
    options = WorkerOptions(parse_queues("default"), 10, types=("documents.*",))
    with django_assert_num_queries(0):
        assert make_budget(options, with_maintenance=True, query_limits=False) == Budget(13)
    with django_assert_num_queries(1):
        assert make_budget(options, with_maintenance=True).limits
