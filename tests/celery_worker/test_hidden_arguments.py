"""Celery's own worker keeps a task's credentials out of its output and of the job's history."""

import pytest

from django_pgbroker import JobState
from django_pgbroker.models import Execution
from tests.celery_worker.workers import final_state

pytestmark = [pytest.mark.slow, pytest.mark.expects_errors("ValueError", "sign_in", "fail")]


def test_a_credential_is_redacted_in_errors_and_log_lines(site):
    secret = "hunter2-" * 2
    results = [site.send("sign_in", "alice", secret), site.send("sign_in", "alice", kwargs={"password": secret})]
    results.append(site.send("sign_in", secret[::-1], secret, argsrepr="(hidden)"))
    worker = site.start()

    assert [final_state(each) for each in results] == [JobState.DEAD] * 3
    assert Execution.objects.filter(error_message__endswith="refused [redacted]").count() == 6
    assert secret not in f"{list(Execution.objects.values())}{worker.output}"
    assert secret[::-1] not in worker.output, "a retry keeps the repr"
    assert "signing in with [redacted]" in worker.output


@pytest.mark.expects_errors("connect", "repeat_request", "starmap")
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_each_part_of_a_message_is_redacted_even_if_the_task_removes_it(site, pool):
    secret = "hunter2-" * 2
    step = site.app.signature("sign_in", ["alice", secret], immutable=True)
    results = [
        site.send("connect", {"password": secret}),
        site.send("connect", {"card": secret}, argsrepr="(hidden)"),
        site.send("repeat_request", headers={"authorization": secret}),
        site.send("repeat_request", chain=[step]),
        site.send("celery.starmap", kwargs={"task": site.app.signature("sign_in"), "it": [["alice", secret]]}),
    ]
    worker = site.start(f"-P {pool} -l DEBUG")

    assert [final_state(each) for each in results] == [JobState.DEAD] * 5
    assert Execution.objects.filter(error_message="refused [redacted]").count() == 5
    assert secret not in f"{list(Execution.objects.values())}{worker.output}"


def test_a_default_repr_hides_nothing_where_it_differs_from_the_body(site):
    result = site.send("fail", {i: str(i) for i in range(150)})
    site.start()

    assert final_state(result) == JobState.DEAD
    stored = str(list(Execution.objects.values()))
    assert ("149" in stored, "[redacted]" in stored) == (True, False)
