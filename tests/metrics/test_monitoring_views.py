"""The Django views for metrics, autoscaling and health."""

import pytest
from django.db import connection
from django.test import Client

from django_pgbroker import JobState, RateLimit
from django_pgbroker.testing import run_jobs
from tests import factories
from tests.metrics.scraping import Scrape
from tests.ports import reserved_port
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.oldest]


@pytest.fixture
def monitor(settings, broker_database):
    settings.PGBROKER = {"METRICS_TOKEN": "secret\n"}
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, "django.contrib.auth.middleware.LoginRequiredMiddleware"]
    return Client(headers={"Authorization": "Bearer secret"})


@pytest.mark.parametrize("token", [None, " ", "secret"])
def test_views_require_the_token(admin_client, settings, token):
    settings.PGBROKER = {"METRICS_TOKEN": token}
    for name in ("metrics", "backlog", "health"):
        for header in ("", "Bearer ", "Bearer None", "Bearer secre", "Basic secret", "Bearer é"):
            assert admin_client.get(f"/pgbroker/{name}", headers={"Authorization": header}).status_code == 403


def test_the_view_exports_while_a_health_port_does(monitor, job_rows, exporters):
    job_rows.fill(2)
    exporters[0].metrics()
    for path in ("/pgbroker/metrics", "/pgbroker/metrics/"):
        response = monitor.get(path)
        assert Scrape(response.content)("jobs") == 2
        assert "no-store" in response["Cache-Control"]


def test_the_backlog_covers_the_named_queues_that_workers_can_drain(monitor, rows):
    for hours, name in enumerate(("a", "b", "other", "paused", "held"), 1):
        rows.job(rows.queue(name), due_in=-3600 * hours)
    rows.run("update pgbroker.queue set paused_at = now() where name = 'paused'")
    factories.BreakerFactory(name="queue:held", state=1, queue_id=rows.queue("held"))
    found = monitor.get("/pgbroker/backlog?queues=a,b,paused,held,typo").json()
    assert (found["oldest_pending_age_seconds"] // 3600, found["pending"], found["unknown_queues"]) == (2, 2, ["typo"])
    assert monitor.get("/pgbroker/backlog").json()["pending"] == 3
    for query in ("queue=a", "queues=", "queues=a%00", "queues=a:5"):
        assert monitor.get(f"/pgbroker/backlog?{query}").status_code == 400


def read_backlog(monitor):
    found = monitor.get("/pgbroker/backlog").json()
    return found["pending"], found["oldest_pending_age_seconds"] // 3600


def test_due_jobs_and_expired_leases_are_pending_without_a_worker(monitor, job_rows):
    job_rows.job(JobState.SCHEDULED, due_in=3600)
    job_rows.job(JobState.RUNNING, due_in=-90_000, lease_in=3600)
    assert read_backlog(monitor) == (0, 0)
    job_rows.job(JobState.RUNNING, due_in=-90_000, lease_in=-3600)
    assert read_backlog(monitor) == (1, 1)
    job_rows.job(JobState.SCHEDULED, due_in=-7200, attempt=1)
    assert read_backlog(monitor) == (2, 2)
    found = Scrape(monitor.get("/pgbroker/metrics").content)
    assert [found("jobs", state=state) for state in ("pending", "scheduled", "running")] == [2, 1, 1]
    assert found("oldest_pending_age_seconds") // 3600 == 2


def test_parked_jobs_are_pending_when_their_rate_limit_has_tokens(monitor, rows, declare):
    limited = declare("tests.limited", rate_limit=RateLimit(1, per=3600, burst=2))(lambda: None)
    for _ in range(6):
        limited.enqueue()
    assert len(run_jobs()) == 2
    assert read_backlog(monitor) == (0, 0)
    rows.run("update pgbroker.limit_key set used_at = used_at - interval '3.5 h', wake_at = wake_at - interval '3.5 h'")
    rows.run("update pgbroker.job set available_at = available_at - interval '3.5 h'")
    assert read_backlog(monitor) == (2, 2)


def test_a_parked_job_is_pending_when_the_job_ahead_of_it_is_cancelled(monitor, declare):
    ordered = declare("tests.ordered", sequence_key="all")(lambda: None)
    first, _, _ = ordered.using(delay=3600).enqueue(), ordered.enqueue(), ordered.enqueue()
    assert (run_jobs(), read_backlog(monitor)) == ([], (0, 0))
    first.cancel(actor="test")
    assert read_backlog(monitor) == (1, 0)


def test_expired_pause_does_not_hide_jobs(monitor, job_rows, rows):
    job_rows.job(due_in=-3600)
    rows.run("update pgbroker.queue set paused_at = now(), resume_at = now() + interval '1 h'")
    assert read_backlog(monitor) == (0, 0)
    rows.run("update pgbroker.queue set resume_at = now()")
    assert read_backlog(monitor) == (1, 1)


@pytest.mark.parametrize("scope", ["queue", "type"])
def test_a_circuit_breaker_that_is_due_for_a_probe_needs_one_worker(monitor, job_rows, rows, scope):
    guarded = {"queue_id": job_rows.queue} if scope == "queue" else {"job_type_ids": [job_rows.job_type]}
    factories.BreakerFactory(state=1, **guarded)
    rows.run("update pgbroker.breaker set probes_at = now() - interval '1 h'")
    assert read_backlog(monitor) == (0, 0)
    job_rows.fill(3)
    rows.run("update pgbroker.job set state = 4, parked_reason = 6, parked_on = -job_type_id")
    assert read_backlog(monitor) == (1, 1)
    rows.run("update pgbroker.breaker set probes_at = now() + interval '1 h'")
    assert read_backlog(monitor) == (0, 0)
    probe = job_rows.job()
    rows.run("update pgbroker.breaker set state = 2, probe_ids = %s", [probe])
    assert read_backlog(monitor) == (1, 0)


def test_health_needs_a_worker_and_maintenance(monitor, rows):
    assert monitor.get("/pgbroker/health").status_code == 503
    rows.worker(heartbeat=600)
    assert monitor.get("/pgbroker/health").status_code == 200
    rows.run("update pgbroker.queue set sampled_at = now() - interval '1 hour' where id = %s", rows.queue())
    assert monitor.get("/pgbroker/health").status_code == 503


def test_an_outage_is_reported_even_with_atomic_requests(monitor, monkeypatch):
    with reserved_port() as port, monkeypatch.context() as patch:
        connection.close()
        for key, value in {"HOST": "127.0.0.1", "PORT": port, "ATOMIC_REQUESTS": True}.items():
            patch.setitem(connection.settings_dict, key, value)
        assert Scrape(monitor.get("/pgbroker/metrics").content)("up") == 0
        assert [monitor.get(f"/pgbroker/{name}").status_code for name in ("backlog", "health")] == [503, 503]
