"""HTTP health probes during startup, work and drain, with several processes, and with a port that is in use."""

import json
import os
import re
import signal
import socket
from contextlib import suppress
from http.client import HTTPConnection

import pytest

from django_pgbroker.domain.states import JobState
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = pytest.mark.slow


def http_get(port, path):
    """Return the status and the JSON body of a GET request."""
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read())
    finally:
        connection.close()


def ports_of(worker):
    return [int(port) for port in re.findall(r"http://127\.0\.0\.1:(\d+)/livez", worker.output)]


def free_pair_of_ports():
    """Return the first of two consecutive free ports below the kernel's ephemeral range."""
    for port in range(20_000 + 2 * (os.getpid() % 5_000), 32_000, 2):
        with (
            suppress(OSError),
            socket.create_server(("127.0.0.1", port)),
            socket.create_server(("127.0.0.1", port + 1)),
        ):
            return port
    raise AssertionError("no two ports in a row are free")


def test_probes_respond_from_startup_until_the_drain_ends(start, tracker):
    handle = tracker.enqueue(jobs.gated, gate="open")
    worker = start("--concurrency", "1", "--health-port", "0")
    wait_until(lambda: ports_of(worker), "it prints its port")
    [port] = ports_of(worker)
    wait_until(lambda: tracker.count("begun"), "it runs")
    wait_until(lambda: http_get(port, "/readyz")[0] == 200, "it is ready")

    worker.send(signal.SIGTERM)
    wait_until(lambda: worker.has_logged("worker.draining"), "it drains")
    status, body = http_get(port, "/readyz")
    assert (status, body["reason"], body["running"]) == (503, "draining", 1)
    status, body = http_get(port, "/livez")
    assert (status, body["draining"]) == (200, True)
    assert body["worker_id"]
    tracker.open("open")

    assert worker.wait() == 0
    assert handle.status() is JobState.COMPLETED


@pytest.mark.parametrize("processes", [1, 2])
def test_port_in_use_is_an_error_at_startup(start, processes):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        arguments = [] if processes == 1 else ["--processes", "2"]
        worker = start("--health-port", str(port), *arguments, wait=False)
        assert worker.wait(60) == 1
    assert "--health-port" in worker.output
    assert str(port) in worker.output
    assert "Traceback" not in worker.output
    assert not worker.has_logged("worker.started")


def test_each_process_has_its_own_port(start):
    first = free_pair_of_ports()
    supervisor = start("--processes", "2", "--health-port", str(first), wait=False).wait_until_ready(2)
    wait_until(lambda: sorted(ports_of(supervisor)) == [first, first + 1], "both print their ports")
    workers = {http_get(port, "/livez")[1]["worker_id"] for port in (first, first + 1)}
    assert len(workers) == 2
    supervisor.send(signal.SIGTERM)
    assert supervisor.wait() == 0
