"""Fail over from a primary whose packets vanish, as in a cloud. Needs the right to create network namespaces."""

import time
from contextlib import ExitStack, suppress

import pytest

from tests.fixtures.worker_logs import CONNECTION_ERRORS
from tests.maintenance.waiting import wait_until
from tests.operations_guides.deployment import read_block
from tests.operations_guides.network import SUBNET, make_network

pytestmark = pytest.mark.drill

RECOVERY_SECONDS = 45
SLOTS = 3

#: Each kind of slot has its own queue, with this handler and database alias.
KINDS = {
    "thread": ("in_thread", "default"),
    "atomic": ("in_transaction", "default"),
    "async": ("in_event_loop", "default"),
    "process": ("in_child", "default"),
    "second_alias": ("after_pause", "other"),
    "pool": ("in_transaction", "default"),
    "task": ("task", "default"),
    "celery_worker": ("task", "default"),
}

#: The default lease, and a second alias without ``connect_timeout``.
SETTINGS = f"""
PGBROKER = {{"JOB_MODULES": ["orders.jobs", "orders.slots"], "ASYNC_DATABASE_THREADS": {SLOTS}, "REINDEX_HOUR": None}}
DATABASES["other"] = {{**DATABASES["default"], "OPTIONS": {{"target_session_attrs": "read-write"}}}}
if "USES_POOL" in os.environ:
    DATABASES["default"]["OPTIONS"]["pool"] = True
"""


@pytest.fixture
def network():
    with ExitStack() as cleanup:
        yield make_network(cleanup)


def start_workers(site):
    for kind, (handler, _) in KINDS.items():
        if kind == "celery_worker":
            variables = "DJANGO_SETTINGS_MODULE=shop.settings C_FORCE_ROOT=1"
            yield site.start(f"{variables} exec python -m celery -A orders.slots worker -Q {kind} -c {SLOTS}")
            continue
        children = SLOTS if handler in ("in_child", "task") else 1
        yield site.start(
            f"{'USES_POOL=1' if kind == 'pool' else ''} exec python manage.py pgbroker_worker --queues {kind} "
            f"--concurrency {SLOTS} --async-concurrency {SLOTS} --child-processes {children}"
        )


def find_first_beats(server, since):
    """Return, for each kind, how many seconds after ``since`` each of its slots first finished a query."""
    query = (
        "select kind, extract(epoch from min(at))::float8 from beats where at > to_timestamp(%s) group by kind, slot"
    )
    with server.connect() as connection:
        rows = connection.execute(query, [since]).fetchall()
    return {kind: sorted(round(at - since, 1) for each, at in rows if each == kind) for kind in KINDS}


def wait_for_every_slot(server, since, seconds):
    with suppress(AssertionError):
        wait_until(lambda: min(map(len, find_first_beats(server, since).values())) >= SLOTS, "all slots work", seconds)
    return find_first_beats(server, since)


@pytest.mark.expects_errors(*CONNECTION_ERRORS, "job.dead")
def test_every_slot_works_again_soon_after_the_promotion(network, deploy):
    clients, first, second = network
    with first.entered():
        site = deploy()
        site.db.sql(
            "create table beats (kind text, slot text, at timestamptz);\nalter system set listen_addresses = '*'"
        )
        site.db.shell(f"""
            echo 'host all all {SUBNET}.0/24 trust' >> "$PGDATA/pg_hba.conf"
            pg_ctl restart --log="$PGDATA/server.log"
        """)
    with second.entered():
        standby = site.add_server()
        standby.prepare_empty()
        standby.shell(read_block("run/postgresql", "Create the standby", "console").replace("db1", site.db.host))
    failover = read_block("run/postgresql", "Fail over to a streaming replica", "python")
    site.configure(failover.replace("db1,db2", f"{first.address},{second.address}") + SETTINGS)
    with clients.entered():
        site.run(f'python manage.py shell -c "from orders import slots; slots.fill({KINDS}, 3000)"')
        workers = list(start_workers(site))
    started = wait_for_every_slot(site.db, time.time(), 120)
    assert all(len(each) == SLOTS for each in started.values()), started

    # Celery connects for each task, so its slots could all be between two connections.
    with site.db.connect() as blocker:
        blocker.execute("select pg_advisory_lock(hashtext('celery_worker'))")
        waiting = "select count(*) from pg_stat_activity where wait_event = 'advisory' and now() - query_start > '20s'"
        wait_until(lambda: site.db.one(waiting) == SLOTS, "slow queries outlast the network timeouts")
        first.vanish()
    standby.sql("select pg_promote()")
    recovered = wait_for_every_slot(standby, time.time(), 100)

    print(recovered)  # noqa: T201 - shown with pytest -s
    assert all(len(each) == SLOTS and max(each) < RECOVERY_SECONDS for each in recovered.values()), recovered
    assert not [each.output for each in workers if each.poll() is not None or "handler.abandoned" in each.output]
