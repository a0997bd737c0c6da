"""The same program has the same outcome on Redis and on ``pgbroker://``, apart from the documented differences.

``DRILL_SEEDS=100-140`` chooses other programs.
"""

import os
from contextlib import suppress

import pytest
from celery import Celery
from redis import Redis

from django_pgbroker.models import Job
from tests.celery_broker.test_brokers import redis, stop_result_consumers
from tests.celery_differential.differences import list_unexplained
from tests.celery_differential.programs import Call, Program, generate
from tests.celery_differential.runs import Run
from tests.celery_worker.conftest import app, site
from tests.celery_worker.workers import Site
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS, TIME_LIMIT_ERRORS
from tests.maintenance.waiting import wait_until

__all__ = ["app", "redis", "site"]

pytestmark = [pytest.mark.slow, pytest.mark.expects_errors("job.dead", "KeyError", "ArithmeticError")]

SEEDS = range(*map(int, os.environ.get("DRILL_SEEDS", "0-24").split("-")))


@pytest.fixture
def compare(site, redis, tmp_path):
    server = redis.url.removesuffix("/0")
    with Redis.from_url(server) as client:
        client.flushall()
    (folder := tmp_path / "redis").mkdir()
    peer = Site(Celery("peer", broker=f"{server}/0", set_as_current=False), folder)
    site.app.conf.result_backend, peer.app.conf.result_backend = f"{server}/1", f"{server}/2"

    def compare(program):
        runs = ours, theirs = Run(site, program), Run(peer, program)

        def list_differences():
            return list_unexplained(program, ours.observe(), theirs.observe())

        def settle():
            wait_until(lambda: not Job.objects.exists(), "every job has an outcome")
            with suppress(AssertionError):  # Redis can't tell when it is done.
                wait_until(lambda: not list_differences(), "both agree", seconds=30)
            assert not list_differences(), "\n".join(list_differences())

        for run in runs:
            run.start()
            run.send_all()
        settle()
        if program.shutdown:
            for run in runs:
                run.restart()
            settle()
            for run in runs:
                run.stop()
            settle()
        return ours.observe()

    yield compare
    stop_result_consumers([site.app.backend, peer.app.backend])
    peer.close()
    peer.app.close()


def test_a_few_cases_on_threads(compare):
    canvases = [
        *(("task", [Call(f"broken{number}", "task0", ["raise"], "on_failure")]) for number in range(2)),
        ("link", [Call("expected", "task1", ["raise"]), Call("callback", "task0"), Call("errback", "task0")]),
        ("chord", [Call("first", "task0"), Call("second", "task0", ["replace"]), Call("body", "task0")]),
    ]
    seen = compare(Program("threads", {"task0": {}, "task1": {"throws": True}}, canvases, ["rate_limit"]))
    assert [seen[each]["state"] for each in ("broken1", "errback", "body")] == ["FAILURE", "SUCCESS", "SUCCESS"]


@pytest.mark.drill
@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS, *TIME_LIMIT_ERRORS, "SoftTimeLimitExceeded", "Timeout", "SystemExit")
@pytest.mark.expects_errors("OSError", "TypeError", "EncodeError", "Retry", "MaxRetriesExceededError", "Reject")
@pytest.mark.expects_errors("BlockingSwitchOutError", "ChordError", "TaskRevokedError", "exited with 'exitcode 3")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_generated_program(compare, seed):
    assert any(each.get("run") for each in compare(generate(seed)).values())
