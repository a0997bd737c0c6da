"""Upgrade a large database under load."""

import re
import time
from collections import defaultdict

import pytest

from tests.operations_guides.deployment import ROOT, stop

pytestmark = pytest.mark.drill

#: The transactions of ``migrate`` that keep others from writing to a table of jobs, and the migration before each.
BLOCKING = """
select distinct virtualtransaction, (select max(name) from django_migrations where app = 'django_pgbroker')
from pg_locks
join pg_stat_activity using (pid)
where application_name = 'migrate' and relation = any (%s)
    and mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
"""
TABLES = "select oid from pg_class where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p')"


def measure_locks(db, migrate):
    """Return the seconds for which each migration held or awaited a lock that blocks writes, sampled every 10 ms."""
    tables, samples = db.sql(TABLES), defaultdict(list)
    with db.connect() as connection:
        while migrate.poll() is None:
            for transaction, previous in connection.execute(BLOCKING, [tables]):
                samples[transaction].append((time.monotonic(), int(previous[:4]) + 1))
            time.sleep(0.01)
    return sorted(((each[-1][0] - each[0][0], each[0][1]) for each in samples.values()), reverse=True)


def test_upgrade_five_million_jobs(deploy, release):
    """Run it with ``-s`` to see the longest lock."""
    site = deploy(package=release)
    site.add_history(4_000_000)
    site.add_backlog(1_000_000)
    site.db.sql("vacuum analyze;\ncheckpoint")
    old_worker, producer = site.start_load()
    site.package = ROOT
    applied = "select count(*) from django_migrations"
    before = site.db.one(applied)

    started = time.monotonic()
    migrate = site.start("PGAPPNAME=migrate exec python manage.py migrate")
    locks = measure_locks(site.db, migrate)
    seconds = time.monotonic() - started

    assert migrate.returncode == 0, migrate.output
    assert locks or site.db.one(applied) == before, "the sampling saw no lock"
    site.wait_for_progress()
    slowest = max(map(float, re.findall(r"committed \w+ in (\S+)", producer.output)))
    site.start_load()
    stop(old_worker, producer)
    site.assert_undisturbed()
    count = "select count(*) from pgbroker.{} where id <= 5000000"
    assert site.db.one(count.format("job")) == 1_000_000
    assert site.db.one(count.format("archived_job")) == 4_000_000
    longest = ", ".join(f"{held:.2f} s in {number:04}" for held, number in locks[:3])
    print(f"\nmigrate took {seconds:.0f} s. Longest locks: {longest}. Slowest enqueue: {slowest:.2f} s.")  # noqa: T201
