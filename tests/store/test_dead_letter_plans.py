"""A statement about one error's dead letters reads no others, and only as many as it asks for."""

from functools import partial

import pytest

from django_pgbroker import JobFilter
from django_pgbroker.domain.actions import REDRIVE_JOB
from django_pgbroker.operations.actions.job_selection import preview_jobs
from tests.fixtures.statistics import STATISTICS
from tests.store.plans import count_rows_read, explain
from tests.store.test_error_group_plans import add_dead_letters, set_session

pytestmark = pytest.mark.usefixtures("without_autovacuum")

RARE, COMMON = 1, 2


@pytest.mark.parametrize("statistics", STATISTICS)
def test_a_rare_and_a_common_error(gateway, rows, statistics):
    add_dead_letters(rows, 10_000)
    rows.run("update pgbroker.archived_job set fingerprint = case id when 5000 then %s else %s end", RARE, COMMON)
    rows.run("delete from pgbroker.error_group where fingerprint > %s", COMMON)
    STATISTICS[statistics]()
    failing = {"kind": "", "seconds": 3600.0, "repeat_seconds": 0.0, "batch": 2, "bound": 100}
    unresolved = {"fingerprints": [RARE, COMMON], "since": "{epoch,epoch}", "alerted_at": "{epoch,epoch}"}
    too_many = []

    def check(name, params):
        for mode in ("force_custom_plan", "force_generic_plan"):
            set_session(gateway, mode, as_caller=False)
            if not 0 < (read := explain(gateway, name, params).rows["archived_job"]) <= 200:
                too_many.append((name, params.get("fingerprint"), mode, read))

    check("find_failing_groups", failing)
    check("find_unresolved_errors", unresolved)
    for error in (RARE, COMMON):
        check("describe_error_group", {"fingerprint": error, "since": "epoch"})
    for error in (RARE, COMMON):
        count = partial(preview_jobs, REDRIVE_JOB, JobFilter(fingerprint=error), most=9, rows=100)
        assert 0 < count_rows_read("archived_job", count) <= 200
    assert too_many == []
