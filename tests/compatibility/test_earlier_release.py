"""The data of every release opens whole. An upgrade from the last one interrupts no worker or producer."""

import json
import re

import pytest

from django_pgbroker import JobState
from tests.compatibility.release import RELEASES, ROOT
from tests.compatibility.stored_rows import assert_rows_kept, read_tables
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

#: The results of the jobs in shop/steps.py.
RESULTS = [
    "a", "atomic", "awaits signal", "b", "c", "callback", "chain of a", "chord of b and c", "completed", "dead",
    "dead member", "declared schedule", "deferred", "held", "late", "member", "parked", "pending", "retried",
    "running since attempt 1", "snoozed",
]  # fmt: skip

LIVE_COMPLETED = """
select coalesce(array_agg(id order by id), '{}') from pgbroker.archived_job
where result::text = '"live"' and attempt = 1
"""


def assert_finished(harness):
    jobs = read_tables(harness)["pgbroker.archived_job"]
    results = [job["result"] for job in jobs if job["state"] == JobState.COMPLETED]
    assert "due schedule" in results
    assert sorted(result for result in results if result not in {"live", "due schedule"}) == RESULTS
    others = sorted(job["state"] for job in jobs if job["state"] != JobState.COMPLETED)
    assert others == [JobState.CANCELLED, JobState.CANCELLED, JobState.EXPIRED]


def wait_for_new_jobs(harness, *processes):
    """Wait until jobs enqueued from now on have completed."""
    newest = harness.one(
        "select max(id) from (select id from pgbroker.job union select id from pgbroker.archived_job) j"
    )

    def have_completed():
        for process in processes:
            assert process.poll() is None, process.output
        # More than psycopg's threshold for preparing a statement.
        return sum(job_id > newest for job_id in harness.one(LIVE_COMPLETED)) > 12

    wait_until(have_completed, "new jobs complete")


@pytest.mark.parametrize("version", RELEASES)
def test_the_new_code_checks_keeps_and_finishes_the_work_in_every_state(shop, release, owner_crew):
    new = shop(ROOT)
    shop(release).run("shop migrate populate crash")
    before = read_tables(owner_crew)
    assert {job["state"] for job in before["pgbroker.job"] + before["pgbroker.archived_job"]} == set(JobState)

    check = new.start("django pgbroker_check --json")
    check.wait(60)
    report = json.JSONDecoder().raw_decode(check.output, check.output.index("{"))[0]
    assert (report["jobs"], report["problems"]) == (len(before["pgbroker.job"]), [])

    new.run("shop migrate")

    assert_rows_kept(before, read_tables(owner_crew))
    new.run("shop finish")
    assert_finished(owner_crew)


def test_an_upgrade_under_load_keeps_all_data_and_the_new_code_finishes_it(shop, release, owner_crew, tmp_path):
    old, new = shop(release), shop(ROOT)
    old.run("shop migrate populate crash")
    before = read_tables(owner_crew)
    worker = old.start("django pgbroker_worker --queues live --concurrency 2 --no-maintenance")
    producer = old.start("shop hold produce")
    wait_for_new_jobs(owner_crew, worker, producer)

    new.run("shop migrate")

    assert_rows_kept(before, read_tables(owner_crew))
    wait_for_new_jobs(owner_crew, worker, producer)
    (tmp_path / "stop").touch()
    assert producer.wait(60) == 0
    enqueued = [int(job_id) for job_id in re.findall(r"enqueued (\d+)", producer.output)]
    wait_until(lambda: owner_crew.one(LIVE_COMPLETED) == enqueued, "every job completes on its first attempt")
    worker.terminate()
    assert worker.wait(60) == 0
    assert not re.search("ERROR|database_lost|renewal_failed", worker.output)

    new.run("shop finish")
    assert_finished(owner_crew)


@pytest.mark.parametrize("producer", ["old", "new"])
def test_the_old_code_finishes_jobs_created_on_the_new_schema(shop, release, owner_crew, producer):
    old, new = shop(release), shop(ROOT)
    if producer == "old":
        new.run("shop migrate")
        old.run("shop populate crash")
    else:
        new.run("shop migrate populate crash")

    old.run("shop finish")
    assert_finished(owner_crew)


def test_the_old_code_meets_the_dependencies_before_a_deadline_and_fails_a_cancelled_group(shop, release, owner_crew):
    old, new = shop(release), shop(ROOT)
    is_started = "select deadline_at is not null from pgbroker.job_dependency where signal is not null"
    new.run("shop migrate review")

    old.run("shop work maintain")
    assert not owner_crew.one(is_started)
    assert json.loads(old.run("django pgbroker_groups show unwanted --json"))["state"] == "failed"

    new.run("django pgbroker_scheduler --once")
    assert owner_crew.one(is_started)
