"""Run ``migrate`` forwards and backwards under load, as a database owner that isn't a superuser."""

import pytest

from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow


def run_migrates_at_once(harness, count):
    for migrate in [harness.start("migrate", "--verbosity", "1") for _ in range(count)]:
        assert migrate.wait(60) == 0, migrate.output


def test_concurrent_migrations_by_an_unprivileged_owner_do_not_disturb_workers(owner_crew):
    run_migrates_at_once(owner_crew, 1)
    assert owner_crew.one("select count(*) from pgbroker.schedule") == 0, "their jobs would be among those of the test"
    workers = [owner_crew.start_worker("--concurrency", "2") for _ in range(2)]
    for worker in workers:
        worker.wait_until_ready()
    producer = owner_crew.start("drill_produce", "--count", "1500", "--milliseconds", "1", "--gate", "migrated")
    wait_until(lambda: owner_crew.one("select count(*) from pgbroker.archived_job") > 20, "they work")

    run_migrates_at_once(owner_crew, 2)

    assert producer.is_alive, "the migrates ran under load"
    owner_crew.run("insert into gate values ('migrated')")
    assert producer.wait(60) == 0, producer.output
    owner_crew.job_ids += [int(line.split()[1]) for line in producer.lines if line.startswith("job ")]
    assert len(owner_crew.job_ids) >= 1500
    owner_crew.finish()
    owner_crew.check()
    assert owner_crew.one("select max(attempt) from pgbroker.archived_job") == 1
    for worker in workers:
        assert not worker.has_logged("ERROR"), worker.output
        assert not worker.has_logged("database_lost"), worker.output

    backwards = owner_crew.start("migrate", "django_pgbroker", "zero")
    assert backwards.wait(60) == 0, backwards.output
    assert owner_crew.one("select to_regnamespace('pgbroker')::text") is None
