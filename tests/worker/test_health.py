"""Test the worker's /livez and /readyz endpoints."""

import json
import socket
from http.client import HTTPConnection

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.worker.health import HealthServer, HealthState
from tests.maintenance.waiting import wait_until
from tests.worker.test_outage import altered, cut


class Keeper:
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

        def ask(path, method="GET"):
            connection = HTTPConnection("127.0.0.1", server.port, timeout=60)
            connection.request(method, path)
            answer = connection.getresponse()
            body = answer.read()
            connection.close()
            return answer.status, json.loads(body) if body else None

        ask.port = server.port
        return ask

    yield serve
    for server in servers:
        server.stop()


@pytest.fixture
def health():
    return HealthState("web1:7", is_draining=lambda: False, is_database_away=lambda: False)


def attach(health, running=frozenset(), keeper=None):
    health.attach(3, keeper or Keeper(), lambda: set(running))


def test_running_worker_is_live_and_ready(serve, health):
    attach(health, {1, 2})
    health.note_cycle()
    ask = serve(health)
    status, body = ask("/livez")
    assert (status, body["status"], body["worker"], body["worker_id"], body["running"]) == (200, "ok", "web1:7", 3, 2)
    assert (body["draining"], body["seconds_since_last_renewal"]) == (False, 0.5)
    assert body["seconds_since_last_turn"] >= 0
    assert ask("/readyz?verbose")[0] == 200
    assert ask("/livez", "HEAD") == (200, None)


def test_worker_waiting_for_database_is_live_but_not_ready(serve, health):
    ask = serve(health)
    assert ask("/livez")[0] == 200
    status, body = ask("/readyz")
    assert (status, body["status"], body["worker_id"]) == (503, "failing", None)
    assert body["reason"] == health.readiness_failure()


def test_stuck_main_loop_fails_liveness(serve, health):
    attach(health)
    health.loop_limit_seconds = -1.0
    status, body = serve(health)("/livez")
    assert (status, body["status"]) == (503, "failing")
    assert body["reason"]
    health.loop_limit_seconds = 60.0
    health.note_iteration()
    assert health.liveness_failure() is None


def test_overdue_lease_renewal_fails_liveness_only_while_jobs_run(serve, health):
    keeper = Keeper()
    keeper.is_renewal_overdue = True
    attach(health, {1}, keeper)
    ask = serve(health)
    status, body = ask("/livez")
    assert (status, body["reason"]) == (503, health.liveness_failure())
    attach(health, (), keeper)
    assert ask("/livez")[0] == 200
    status, body = ask("/readyz")
    assert (status, body["reason"]) == (503, health.readiness_failure())


def test_unknown_paths_and_methods_return_json_errors(serve, health):
    ask = serve(health)
    assert ask("/")[0] == 404
    assert ask("/admin")[1] == {"status": "not found", "paths": ["/livez", "/readyz"]}
    assert ask("/livez", "POST") == (501, {"status": "not implemented"})
    assert ask("/" + "x" * 70_000)[0] == 414


def test_malformed_and_idle_connections_do_not_block_server(serve, health):
    ask = serve(health)
    silent = socket.create_connection(("127.0.0.1", ask.port))
    with socket.create_connection(("127.0.0.1", ask.port)) as rude:
        rude.sendall(b"\x16\x03\x01 nonsense\r\n\r\n")
        assert b"bad request" in rude.makefile("rb").read()
    assert ask("/livez")[0] == 200
    silent.close()


def test_endpoints_respond_while_worker_drains(declare, start, serve, gate):
    @declare()
    def wait():
        gate.wait()

    handle = wait.enqueue()
    worker = start()
    ask = serve(worker.worker.health)
    gate.wait_until_arrived()
    wait_until(lambda: ask("/readyz")[0] == 200, "it is ready")
    assert ask("/livez")[1]["running"] == 1

    worker.worker.stopping.request_drain()
    status, body = ask("/readyz")
    assert (status, body["reason"], body["draining"], body["running"]) == (503, "draining", True, 1)
    assert ask("/livez")[0] == 200

    gate.open()
    worker.join()
    assert handle.status() is JobState.COMPLETED


def test_database_outage_fails_readiness_but_not_liveness(declare, start, serve, rival, rows):
    worker = start()
    ask = serve(worker.worker.health)
    wait_until(lambda: ask("/readyz")[0] == 200, "it is ready")
    with altered(rows, "default_transaction_read_only = on"):
        cut(rows)
        wait_until(lambda: ask("/readyz")[0] == 503, "the outage is noticed")
        assert ask("/livez")[0] == 200
    wait_until(lambda: ask("/readyz")[0] == 200, "it is ready again")
