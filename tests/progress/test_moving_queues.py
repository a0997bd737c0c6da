"""A job that waits its turn is no stall, even beside a worker with free slots."""

import json

import pytest

from django_pgbroker import JobState, set_limit
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.worker_status import describe_code
from django_pgbroker.operations.stalls.detection import list_stalls
from django_pgbroker.runtime.executors import checksum_executors
from django_pgbroker.store.live_workers import list_live_workers
from tests.maintenance.waiting import wait_until
from tests.progress.test_stalls import TYPE, watch

OTHER = "shop.other"


@pytest.fixture
def add_worker(site, rows, declare):
    """Return a function that adds a worker. The jobs of ``rows`` have version 2, and this process has version 1."""
    declare(TYPE)(lambda order_id: None)
    declare(OTHER)(lambda: None)

    def add(version=2, full=(), *, knows=(TYPE, OTHER), has_other_executors=False):
        worker_id = site.add_worker(knows=knows)
        checksum = checksum_executors(get_settings()) + has_other_executors
        notes = [*full, *(describe_code(checksum, {rows.job_type(): version}) if version else ())]
        change = "concurrency = 110, full_executors = %s::jsonb, maintenance_group = %s"
        rows.run(f"update pgbroker.worker set {change} where id = %s", json.dumps(notes), version and 1, worker_id)
        return worker_id

    return add


def keep_claiming(rows, worker_id, job_type=TYPE):
    """Give a worker a job from behind the others, and return a function that claims it again."""
    type_id = rows.job_type(job_type)
    job_id = rows.job(rows.queue(), JobState.RUNNING, job_type_id=type_id, due_in=0, lease_in=3600, worker_id=worker_id)
    return lambda: rows.run("update pgbroker.job set leased_at = pgbroker.clock() where id = %s", job_id)


def test_a_worker_records_its_code(site, rows, declare, start):
    site.configure({"HEARTBEAT_SECONDS": 0.5})
    declare(TYPE, version=3, upcasters={1: dict, 2: dict})(lambda: None)
    declare(OTHER)(lambda: None)
    start()
    wait_until(lambda: any(each.notes for each in list_live_workers(site.gateway)), "it sends a heartbeat")
    [worker] = list_live_workers(site.gateway)
    assert [worker.find_version(rows.job_type(name)) for name in (TYPE, OTHER)] == [3, 1]
    checksum = checksum_executors(get_settings())
    declare("shop.new", executor="process")(lambda: None)
    assert [worker.has_other_executors(each) for each in (checksum, checksum_executors(get_settings()))] == [
        False,
        True,
    ]


@pytest.mark.parametrize(("old", "new"), [(1, 2), (None, 2), (None, None)], ids=["recorded", "one 0.6.0", "both 0.6.0"])
def test_an_old_worker_has_no_room_for_a_new_version(site, rows, add_worker, old, new):
    job_id = rows.job(rows.queue())
    add_worker(old)
    add_worker(new, ["thread"])
    assert watch(site) == set()
    rows.run("update pgbroker.worker set full_executors = full_executors - 'thread'")
    assert watch(site, 3) == {job_id}


def test_an_old_worker_may_pass_a_new_version(site, rows, add_worker):
    job_id = rows.job(rows.queue())
    add_worker(2, ["thread"])
    assert watch(site, meanwhile=keep_claiming(rows, add_worker(1, ["thread"]))) == set()
    [cause] = json.loads(site.command("pgbroker_jobs", "show", str(job_id), "--json"))["waiting_because"]
    assert cause["cause"] == "workers_busy"


def test_an_old_worker_has_no_room_for_a_new_job_type(site, rows, add_worker):
    rows.job(rows.queue(), job_type_id=rows.job_type("shop.new"))
    add_worker(1)
    add_worker(None, ["process"], knows=["shop.new"])
    assert watch(site) == set()


@pytest.mark.parametrize("is_passed", [False, True])
@pytest.mark.parametrize("has_other_executors", [False, True])
def test_a_deploy_may_move_a_job_type_to_a_full_pool(site, rows, add_worker, has_other_executors, is_passed):
    rows.job(rows.queue())
    worker_id = add_worker(2, ["process"], has_other_executors=has_other_executors)
    meanwhile = keep_claiming(rows, worker_id, OTHER) if is_passed else lambda: None
    assert bool(watch(site, meanwhile=meanwhile)) != has_other_executors


def test_a_version_that_no_worker_has_is_a_stall_even_while_a_fair_queue_moves(site, rows, add_worker):
    job_id = rows.job(rows.queue())
    rows.run("update pgbroker.queue set is_fair = true")
    worker_id = add_worker(1, ["thread"])
    rows.run("update pgbroker.worker set maintenance_group = null")
    assert watch(site, meanwhile=keep_claiming(rows, worker_id)) == {job_id}
    assert [each.causes for each in list_stalls(site.gateway)] == [["newer_version"]]


@pytest.mark.parametrize("limit", [None, {"concurrency": 5}, {"rate": 1, "per": 60}], ids=["fair", "limit", "rate"])
def test_a_fair_or_limited_queue_is_only_stalled_when_nothing_runs(site, rows, add_worker, limit):
    job_id = rows.job(rows.queue())
    if limit:
        set_limit("queue:default", **limit, actor="test")
    else:
        rows.run("update pgbroker.queue set is_fair = true")
    add_worker()
    checks = iter(range(100))

    def finish_one_at_every_other_check():
        if next(checks) % 2:
            rows.run(
                "insert into pgbroker.stat_minute"
                " select date_trunc('minute', pgbroker.clock()), 0, %s, %s, %s, 0, 0, 1, 0, 0",
                rows.queue(), rows.job_type(), int(Outcome.COMPLETED),
            )  # fmt: skip

    assert watch(site, meanwhile=finish_one_at_every_other_check) == set()
    assert watch(site, 5) == {job_id}


@pytest.mark.parametrize(("tenant_id", "is_stalled"), [(1, True), (2, False)], ids=["same tenant", "another tenant"])
def test_only_a_job_of_its_own_tenant_passes_a_job_in_a_fair_queue(site, rows, add_worker, tenant_id, is_stalled):
    rows.job(rows.queue())
    meanwhile = keep_claiming(rows, add_worker())
    rows.run("update pgbroker.queue set is_fair = true")
    rows.run("update pgbroker.job set fair_tenant_id = case state when 0 then 1 else %s end", tenant_id)
    rows.run("update pgbroker.worker set running_count = 1")
    assert bool(watch(site, meanwhile=meanwhile)) == is_stalled


@pytest.mark.parametrize("suspect", [JobState.PENDING, JobState.RUNNING])
def test_a_job_that_must_run_alone_leaves_no_room(site, rows, add_worker, suspect):
    rows.job(rows.queue())
    keep_claiming(rows, add_worker())
    rows.run("update pgbroker.worker set running_count = 1")
    change = "suspicion = 3, claim_order = claim_order - interval '1 hour'"
    rows.run(f"update pgbroker.job set {change} where state = {suspect:d}")
    assert watch(site) == set()
