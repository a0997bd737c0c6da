"""Due jobs that no worker starts are reported, whatever the cause. Other waits are not."""

import json
from types import SimpleNamespace

import pytest

from django_pgbroker import JobState, set_limit
from django_pgbroker.domain.states import Outcome, OutcomeCause
from django_pgbroker.maintenance.stalls import StallMonitor
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.operations.problems.descriptions import ProblemKind
from django_pgbroker.operations.queries.status import read_status
from django_pgbroker.operations.stalls.detection import list_stalls, record_check
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.statistics import sample_queues
from django_pgbroker.tenancy import all_tenants, tenant
from django_pgbroker.worker.fetching.fetcher import Fetcher, PoolFeeder
from django_pgbroker.worker.fetching.poller import Batch, QueuePoller
from tests.factories import BreakerFactory
from tests.messages import mentions
from tests.store.jobs import JobRows, result

pytestmark = pytest.mark.oldest

TYPE = "shop.send_receipt"


@pytest.fixture
def worker(site, declare):
    declare(TYPE, version=2, upcasters={1: dict})(lambda order_id: None)
    declare("shop.other")(lambda: None)
    return site.add_worker(knows=(TYPE, "shop.other"))


def watch(site, minutes=10, meanwhile=lambda: None):
    """Check once a minute, and return the IDs of the jobs that were stalled at any check."""
    found = set()
    for _ in range(minutes):
        site.advance(minutes=1)
        site.rows.run("update pgbroker.worker set heartbeat_at = pgbroker.clock()")
        meanwhile()
        found |= {each.id for each in record_check(site.gateway)}
    return found


def diagnose(site, topic):
    return CHECKS[topic](CheckContext("default", site.gateway))


def test_after_a_rollback_every_report_has_the_job_its_cause_and_what_waits(site, declare, admin_client, caplog):
    charge = declare("shop.charge", sequence_key="a")(lambda: None)
    first, *_ = [charge.enqueue() for _ in range(2)]
    charge.using(depends_on=[first]).enqueue()
    site.rows.run("update pgbroker.job_payload set version = 2 where job_id = %s", first.id)
    site.add_worker(knows=["shop.charge"])
    assert watch(site, 4) == set()
    assert watch(site, 1) == {first.id}

    monitor = StallMonitor()
    for report in [*monitor.tick(site.gateway, 1).reports, *monitor.tick(site.gateway, 1).reports]:
        report()
    [record] = [each for each in caplog.records if getattr(each, "event", "") == "queue.stalled"]
    [email] = site.check()
    [problem] = json.loads(site.command("pgbroker_status", "--json"))["problems"]
    finding = diagnose(site, "stalled_jobs")
    [cause] = json.loads(site.command("pgbroker_jobs", "show", str(first.id), "--json"))["waiting_because"]
    assert (problem["kind"], finding.level, cause["cause"]) == ("stalled_jobs", Level.WARNING, "newer_version")
    for text in (
        record.sentence,
        email.body,
        f"{problem['summary']} {problem['command']}",
        finding.summary + finding.remedy,
    ):
        assert mentions(
            text, cause["message"], "2 jobs in its sequence", "1 job that", f"pgbroker_jobs show {first.id}"
        )
    assert cause["message"] in admin_client.get("/admin/django_pgbroker/").content.decode()

    site.rows.run("delete from pgbroker.job")
    assert (read_status("default").problems, site.check()) == ([], [])
    site.advance(minutes=3)
    assert ["Resolved" in each.subject for each in site.check()] == [True]


@pytest.mark.parametrize(
    ("state", "causes"), [(JobState.PENDING, []), (JobState.SCHEDULED, []), (JobState.RUNNING, ["lease_expired"])]
)
def test_a_job_is_reported_in_any_state_and_without_a_known_cause(site, rows, worker, state, causes):
    job_id = rows.job(rows.queue(), state)
    assert watch(site) == {job_id}
    assert [each.causes for each in list_stalls(site.gateway)] == [causes]


def test_two_runs_of_cron_are_enough(site, rows, worker):
    rows.job(rows.queue(), due_in=0)
    for emails in (0, 1):
        site.advance(minutes=5)
        rows.run("update pgbroker.worker set heartbeat_at = pgbroker.clock()")
        assert len(site.check()) == emails


@pytest.mark.parametrize(
    "change",
    [
        "queue set paused_at = now()",
        """worker set paused_queues = '["default"]'""",
        "worker set running_count = concurrency",
        """worker set concurrency = 110, full_executors = '["thread"]'""",
        "worker set full_executors = (select jsonb_agg('throttle ' || id) from pgbroker.job_type)",
        "worker set draining_at = now()",
        "worker set job_type_ids = '{}'",
        """worker set queues = '{"other": 1}'""",
        "job_type set quarantined_at = now()",
        "job set state = 3, unmet = 1",
        "job set state = 4, parked_reason = 1, parked_on = 1",
        "job set state = 2, available_at = now() + interval '12 minutes'",
        "job set expires_at = now()",
    ],
)
def test_a_wait_that_is_intended_or_has_its_own_alert_is_no_stall(site, rows, worker, change):
    rows.job(rows.queue(), due_in=0)
    watch(site, 1)
    rows.run(f"update pgbroker.{change}")
    assert watch(site) == set()


@pytest.mark.parametrize("guards", ["queue", "type"])
def test_an_open_breaker_is_no_stall(site, rows, worker, guards):
    rows.job(rows.queue())
    BreakerFactory()
    values = (rows.queue(), []) if guards == "queue" else (None, [rows.job_type()])
    rows.run("update pgbroker.breaker set state = 1, queue_id = %s, job_type_ids = %s", *values)
    assert watch(site) == set()


@pytest.mark.parametrize("limit", [{"concurrency": 1}, {"rate": 1, "per": 3600, "burst": 1}])
def test_a_limit_of_the_queue_hides_a_stall_only_while_it_is_full(site, declare, start, gate, limit):
    site.configure({"LEASE_SECONDS": 3600})
    wait = declare("shop.wait", timeout=3600)(lambda: gate.wait())  # noqa: PLW0108
    _, second = wait.enqueue(), wait.enqueue()
    set_limit("queue:default", **limit, actor="test")
    start(concurrency=1)
    gate.wait_until_arrived()
    site.add_worker(knows=["shop.wait"])
    assert watch(site) == set()
    set_limit("queue:default", **limit | dict.fromkeys(limit.keys() - {"per"}, 1000), actor="test")
    assert watch(site, 3) == {second.id}


def test_a_backlog_that_moves_is_no_stall_even_if_the_worker_seems_idle(site, rows, worker):
    for _ in range(12):
        rows.job(rows.queue(), due_in=-3600)
    rows.job(rows.queue(), job_type_id=rows.job_type("shop.other"), due_in=-1800)
    finish_one = "delete from pgbroker.job where id = (select min(id) from pgbroker.job)"
    assert watch(site, meanwhile=lambda: rows.run(finish_one)) == set()


def test_an_old_job_gets_time_after_its_queue_is_resumed(site, rows, worker):
    job_id = rows.job(rows.queue(), due_in=-3600)
    rows.run("update pgbroker.queue set paused_at = now()")
    watch(site)
    rows.run("update pgbroker.queue set paused_at = null")
    assert (watch(site, 2), watch(site, 1)) == (set(), {job_id})


@pytest.mark.parametrize(("due_in", "is_stalled"), [(0, True), (-120, False)], ids=["behind", "ahead"])
def test_busy_workers_that_skip_a_job_have_had_room(site, rows, worker, due_in, is_stalled):
    rows.job(rows.queue())
    other = rows.job_type("shop.other")
    rows.job(rows.queue(), JobState.RUNNING, job_type_id=other, due_in=due_in, lease_in=3600, worker_id=worker)
    claim_again = "update pgbroker.job set leased_at = pgbroker.clock() where state = 1"
    assert bool(watch(site, meanwhile=lambda: rows.run(claim_again))) == is_stalled


def test_a_stall_stays_reported_while_the_workers_are_busy_or_gone(site, rows, worker):
    site.configure(exclude=["no_workers", "unserved_queue"])
    job_id = rows.job(rows.queue())
    watch(site, meanwhile=site.check)
    rows.run("update pgbroker.worker set running_count = concurrency")
    assert watch(site, 4, site.check) == {job_id}
    site.stop_workers()
    watch(site, 4, site.check)
    assert len(site.sent) == 1


@pytest.mark.parametrize("ending", ["cancelled", "expired"])
def test_jobs_that_replace_each_other_without_starting_are_a_stall(site, declare, ending):
    ping = declare("shop.ping")(lambda: None)
    handles = [ping.enqueue()]
    site.add_worker(knows=["shop.ping"])

    def replace():
        if ending == "cancelled":
            handles[-1].cancel()
        site.rows.run("update pgbroker.job set expires_at = pgbroker.clock()")
        record_check(site.gateway)
        handles.append(ping.enqueue())
        site.advance(seconds=10)

    assert watch(site, meanwhile=replace)


@pytest.mark.parametrize(
    ("cause", "delay", "expected"),
    [
        (OutcomeCause.MISSING_KEY, 45, [["encryption_key"]]),
        (OutcomeCause.ARGUMENT_MISMATCH, 45, [["deploy"]]),
        (OutcomeCause.NO_CONNECTION, 45, [["connection"]]),
        (OutcomeCause.OTHER, 45, []),
        (OutcomeCause.OTHER, 0, []),
    ],
)
def test_a_job_that_workers_keep_postponing_is_a_stall_but_a_snooze_is_not(site, worker, cause, delay, expected):
    jobs = JobRows(site.rows)
    jobs.job()

    def postpone():
        site.rows.run("update pgbroker.job set state = 0")
        [claim] = jobs.claim(site.gateway, 1)
        snoozed = result(claim, Outcome.SNOOZED, JobState.SCHEDULED, delay_seconds=delay, cause=cause)
        acknowledge_jobs(site.gateway, [snoozed])

    watch(site, 7, postpone)
    assert [each.causes for each in list_stalls(site.gateway)] == expected


def test_staff_of_one_tenant_see_no_stall(site, rows, worker):
    rows.job(rows.queue())
    watch(site)
    site.configure({"TENANCY": True})
    for scope, is_shown in ((all_tenants(), True), (tenant("default"), False)):
        with scope:
            assert any(each.kind is ProblemKind.STALLED_JOBS for each in read_status("default").problems) == is_shown


def test_a_pool_between_two_batches_of_short_jobs_is_full():
    poller = QueuePoller("default", 1, 1, 0.1, 1)
    feeder = PoolFeeder(SimpleNamespace(running_ids=set, capacity=2, backlog_size=0), Fetcher([poller], 2, 100))
    poller.last_batch = Batch.FULL
    assert not feeder.is_full
    feeder.measure_calls(100, 1000, None)
    assert feeder.is_full
    poller.last_batch = Batch.SHORT
    assert not feeder.is_full


@pytest.mark.parametrize(
    ("change", "level", "emails"),
    [
        ("running_count = 1", Level.OK, 0),
        ("""paused_queues = '["default"]'""", Level.NOTICE, 0),
        ("draining_at = now()", Level.NOTICE, 1),
        ("drain_requested_at = now()", Level.NOTICE, 1),
        ("heartbeat_seconds = 1, heartbeat_at = now() - interval '10 s'", Level.WARNING, 1),
    ],
)
def test_all_reports_agree_on_whether_a_queue_has_a_worker(site, worker, change, level, emails):
    job_id = site.rows.job(site.rows.queue(), due_in=-600)
    site.rows.run(f"update pgbroker.worker set {change}")
    status = json.loads(site.command("pgbroker_status", "--json"))
    [cause] = json.loads(site.command("pgbroker_jobs", "show", str(job_id), "--json"))["waiting_because"]

    answers = {
        any(each["kind"] in ("no_worker", "paused_queue") for each in status["problems"]),
        bool(status["unserved_queues"]),
        "active" not in site.command("pgbroker_status"),
        cause["cause"] in ("no_worker", "workers_paused"),
    }
    assert (answers, diagnose(site, "unserved_queues").level) == ({level is not Level.OK}, level)
    assert site.check() == []
    assert diagnose(site, "unserved_types").level is Level.OK
    site.advance(minutes=3)
    assert len(site.check()) == emails
    assert diagnose(site, "unserved_queues").level is (Level.WARNING if emails else level)


def test_a_pause_on_an_unrelated_worker_hides_no_alert(site, rows):
    site.add_worker(knows=["shop.other"])
    rows.run("""update pgbroker.worker set paused_queues = '["default"]'""")
    rows.job(rows.queue())
    watch(site, 4, site.check)
    assert [TYPE in each.subject for each in site.sent] == [True]


@pytest.mark.parametrize(("has_newer_worker", "group"), [(False, 1), (True, 1), (False, None)])
def test_a_newer_version_needs_no_room_unless_a_worker_may_know_it(site, rows, worker, has_newer_worker, group):
    rows.job(rows.queue())
    rows.run("update pgbroker.worker set running_count = concurrency, maintenance_group = %s", group)

    def check_elsewhere():
        rows.run("update pgbroker.job_payload set version = %s", 2 if has_newer_worker else 3)
        record_check(site.gateway)
        rows.run("update pgbroker.job_payload set version = 3")

    assert bool(watch(site, meanwhile=check_elsewhere)) == bool(group and not has_newer_worker)


def test_a_worker_that_keeps_restarting_hides_no_stall(site, rows, worker):
    job_id = rows.job(rows.queue())

    def restart():
        site.stop_workers()
        assert record_check(site.gateway) == []
        site.add_worker()
        rows.run("update pgbroker.worker set heartbeat_at = pgbroker.clock()")

    assert watch(site, meanwhile=restart) == {job_id}


def test_after_a_stalled_job_is_cancelled_the_next_one_may_wait_for_a_busy_worker(site, rows, worker):
    first, _ = rows.job(rows.queue()), rows.job(rows.queue())
    assert watch(site) == {first}
    rows.run("update pgbroker.worker set running_count = concurrency")
    site.command("pgbroker_jobs", "cancel", str(first))
    assert watch(site) == set()


def test_a_heartbeat_between_two_jobs_is_no_room(site, rows, worker):
    rows.run("update pgbroker.worker set concurrency = 101")
    rows.job(rows.queue("urgent"), JobState.RUNNING, lease_in=3600, worker_id=worker)
    rows.job(rows.queue())
    assert watch(site) == set()


def test_a_stall_that_has_raised_slow_queue_sends_no_second_alert(site, rows, worker):
    site.configure({"QUEUES": {"default": {"latency_objective_seconds": 30}}})
    job_id = rows.job(rows.queue(), due_in=0)
    assert watch(site, meanwhile=lambda: (sample_queues(site.gateway, 10, 0), site.check())) == {job_id}
    assert len(site.sent) == 1


def test_a_watch_does_not_pass_on_if_jobs_have_run_in_between(site, rows, worker):
    first = rows.job(rows.queue())
    watch(site, 2)
    site.command("pgbroker_jobs", "cancel", str(first))
    site.fail()
    watch(site, 4)
    rows.job(rows.queue(), due_in=360)
    assert watch(site, 3) == set()


def test_a_watch_with_the_fields_of_a_newer_release_is_read(site, rows, worker):
    job_id = rows.job(rows.queue())
    watch(site)
    rows.run(
        "update pgbroker.alert set details = (select jsonb_object_agg(key, value || '1') from jsonb_each(details))"
    )
    assert [each.id for each in list_stalls(site.gateway)] == [job_id]
