"""What 0.2.0 added survives an upgrade. With the last release, it also survives a rollback and a mixed fleet."""

import re

import pytest

from django_pgbroker import JobState, __version__
from tests.compatibility.release import ROOT, list_handovers
from tests.compatibility.stored_rows import assert_rows_kept, read_tables
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

ALIASES = ("default", "jobs")

#: Without the job that holds a slot.
UNFINISHED = """
select count(*) from pgbroker.job join pgbroker.job_type on job_type.id = job.job_type_id
where job_type.name <> 'billing.export' and job.state = any(%s)
"""

HOLDER_VERSIONS = """
select array_agg(worker.version order by job.id) from pgbroker.job
join pgbroker.worker on worker.id = job.worker_id
join pgbroker.job_type on job_type.id = job.job_type_id
where job_type.name = 'billing.export' and job.state = %s
"""


@pytest.fixture
def old(billing, release, version, tmp_path):
    (tmp_path / f"runs-{version}").touch()
    return billing(release)


@pytest.fixture
def new(billing):
    return billing(ROOT)


def start_workers(project, *options):
    """Start a worker for each database."""
    workers = [project.start(f"django pgbroker_worker --database {alias} {' '.join(options)}") for alias in ALIASES]
    for worker in workers:
        wait_until(lambda w=worker: "worker.started" in w.output or w.poll() is not None, "the worker starts")
    return workers


def stop(workers):
    for worker in workers:
        worker.terminate()
    for worker in workers:
        assert worker.wait(60) == 0, worker.output
        assert not re.search("ERROR|database_lost|renewal_failed", worker.output)


def assert_delivered(webhook, batches):
    assert sorted(webhook.payloads, key=lambda each: each[0]) == [[n, m] for n in range(batches) for m in range(3)]


@pytest.mark.parametrize(("version", "direction"), list_handovers("0.2.0"))
@pytest.mark.expects_errors("job.dead")
def test_the_other_version_finishes_the_stored_jobs(old, new, owner_crew, second_crew, webhook, direction):  # noqa: PLR0917
    writer, reader = (old, new) if direction == "upgrade" else (new, old)
    writer.run("shop billing.migrate")
    workers = start_workers(writer)
    writer.run(
        "shop billing.enqueue_batch billing.check_batches billing.take_keys billing.enqueue_forwarded"
        " billing.take_slot billing.park billing.populate"
    )
    for harness in (owner_crew, second_crew):
        wait_until(
            lambda c=harness: c.one(UNFINISHED, [JobState.PENDING, JobState.RUNNING]) == 0, "the workers are idle"
        )
    for worker in workers:
        worker.kill()
        worker.wait()
    writer.run("shop billing.enqueue_batch")
    before = [read_tables(harness) for harness in (owner_crew, second_crew)]

    new.run("shop billing.migrate")

    for rows, harness in zip(before, (owner_crew, second_crew), strict=True):
        assert_rows_kept(rows, read_tables(harness))
    workers = start_workers(reader)
    reader.run("shop billing.check_keys billing.check_batches billing.finish")
    for worker in workers:
        worker.terminate()
        assert worker.wait(60) == 0, worker.output
    assert_delivered(webhook, batches=2)
    assert [harness.one("select count(*) from pgbroker.job") for harness in (owner_crew, second_crew)] == [0, 0]


def test_workers_of_both_versions_share_jobs_limits_and_keys(old, new, version, owner_crew, webhook, tmp_path):  # noqa: PLR0917
    """Each worker has one slot. While a job holds it, the other version has to run everything else."""
    old.run("shop billing.migrate")
    old_workers = start_workers(old, "--concurrency 1")
    old.run("shop billing.take_slot")

    new.run("shop billing.migrate")
    new_workers = start_workers(new, "--concurrency 1")

    # The new worker runs the old producer's jobs, and respects the old worker's slot.
    old.run("shop billing.park billing.enqueue_batch billing.check_batches billing.check_parked billing.take_slot")
    assert owner_crew.one(HOLDER_VERSIONS, JobState.RUNNING) == [f"{version}.dev0", __version__]

    # The old worker runs the new producer's jobs, and respects the new worker's slot.
    (tmp_path / "release-0").touch()
    new_workers[1].terminate()
    new.run("shop billing.park billing.take_keys billing.enqueue_batch billing.check_batches billing.check_parked")
    old.run("shop billing.check_keys billing.release_slots")

    assert new_workers[1].wait(60) == 0
    stop([*old_workers, new_workers[0]])
    assert_delivered(webhook, batches=2)
    assert owner_crew.one("select max(attempt) from pgbroker.archived_job") == 1
