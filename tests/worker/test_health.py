"""Test the worker's /livez and /readyz endpoints."""

import json
import socket
from http.client import HTTPConnection

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.worker.health import HealthServer, HealthState
from tests.maintenance.waiting import wait_until
from tests.worker.test_outage import database_setting, disconnect_worker


class FakeLeaseKeeper:
    """A stub with the lease keeper attributes that HealthState reads."""

    is_renewal_overdue = False
    seconds_since_renewal = 0.5


@pytest.fixture
def serve():
    """Return a function that starts a health server and returns a client function for it."""
    servers = []

    def serve(health):
        server = HealthServer(health, "127.0.0.1", 0)
        server.start()
        servers.append(server)

        def request(path, method="GET"):
            connection = HTTPConnection("127.0.0.1", server.port, timeout=60)
            connection.request(method, path)
            response = connection.getresponse()
            body = response.read()
            connection.close()
            return response.status, json.loads(body) if body else None

        request.port = server.port
        return request

    yield serve
    for server in servers:
        server.stop()


@pytest.fixture
def health():
    return HealthState("web1:7", is_draining=lambda: False, is_database_down=lambda: False)


def attach(health, running=frozenset(), keeper=None):
    health.attach(3, keeper or FakeLeaseKeeper(), lambda: set(running))


def test_running_worker_is_live_and_ready(serve, health):
    attach(health, {1, 2})
    health.record_cycle()
    request = serve(health)
    status, body = request("/livez")
    assert (status, body["status"], body["worker"], body["worker_id"], body["running"]) == (200, "ok", "web1:7", 3, 2)
    assert (body["draining"], body["seconds_since_last_renewal"]) == (False, 0.5)
    assert body["seconds_since_last_turn"] >= 0
    assert request("/readyz?verbose")[0] == 200
    assert request("/livez", "HEAD") == (200, None)


def test_worker_waiting_for_database_is_live_but_not_ready(serve, health):
    request = serve(health)
    assert request("/livez")[0] == 200
    status, body = request("/readyz")
    assert (status, body["status"], body["worker_id"]) == (503, "failing", None)
    assert body["reason"] == health.readiness_failure()


def test_stuck_main_loop_fails_liveness(serve, health):
    attach(health)
    health.loop_limit_seconds = -1.0
    status, body = serve(health)("/livez")
    assert (status, body["status"]) == (503, "failing")
    assert body["reason"]
    health.loop_limit_seconds = 60.0
    health.record_iteration()
    assert health.liveness_failure() is None


def test_overdue_lease_renewal_fails_liveness_only_while_jobs_run(serve, health):
    keeper = FakeLeaseKeeper()
    keeper.is_renewal_overdue = True
    attach(health, {1}, keeper)
    request = serve(health)
    status, body = request("/livez")
    assert (status, body["reason"]) == (503, health.liveness_failure())
    attach(health, (), keeper)
    assert request("/livez")[0] == 200
    status, body = request("/readyz")
    assert (status, body["reason"]) == (503, health.readiness_failure())


def test_unknown_paths_and_methods_return_json_errors(serve, health):
    request = serve(health)
    assert request("/")[0] == 404
    assert request("/admin")[1] == {"status": "not found", "paths": ["/livez", "/readyz"]}
    assert request("/livez", "POST") == (501, {"status": "not implemented"})
    assert request("/" + "x" * 70_000)[0] == 414


def test_malformed_and_idle_connections_do_not_block_server(serve, health):
    request = serve(health)
    silent = socket.create_connection(("127.0.0.1", request.port))
    with socket.create_connection(("127.0.0.1", request.port)) as malformed:
        malformed.sendall(b"\x16\x03\x01 nonsense\r\n\r\n")
        assert b"bad request" in malformed.makefile("rb").read()
    assert request("/livez")[0] == 200
    silent.close()


def test_endpoints_respond_while_worker_drains(declare, start, serve, gate):
    @declare()
    def wait():
        gate.wait()

    handle = wait.enqueue()
    worker = start()
    request = serve(worker.worker.health)
    gate.wait_until_arrived()
    wait_until(lambda: request("/readyz")[0] == 200, "it is ready")
    assert request("/livez")[1]["running"] == 1

    worker.worker.stopping.request_drain()
    status, body = request("/readyz")
    assert (status, body["reason"], body["draining"], body["running"]) == (503, "draining", True, 1)
    assert request("/livez")[0] == 200

    gate.open()
    worker.join()
    assert handle.status() is JobState.COMPLETED


def test_database_outage_fails_readiness_but_not_liveness(declare, start, serve, other_gateway, rows):
    worker = start()
    request = serve(worker.worker.health)
    wait_until(lambda: request("/readyz")[0] == 200, "it is ready")
    with database_setting(rows, "default_transaction_read_only = on"):
        disconnect_worker(rows)
        wait_until(lambda: request("/readyz")[0] == 503, "the outage is noticed")
        assert request("/livez")[0] == 200
    wait_until(lambda: request("/readyz")[0] == 200, "it is ready again")
