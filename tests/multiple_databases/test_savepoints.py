"""Each database's transaction has its own savepoints."""

import pytest
from django.db import connections, transaction

from django_pgbroker import EnqueueConflict, JobState, Unique
from django_pgbroker.models import Job
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS
from django_pgbroker.runtime.names import declare_names
from tests.enqueue_options.subtransactions import LOOP, count_subtransactions


def test_calls_are_counted_for_each_connection(declare):
    report = declare("tests.report", queue="reports")(lambda n: None)
    for alias in ("default", "jobs"):
        declare_names(alias)
        report.using(using=alias).enqueue(0)

    with transaction.atomic(), transaction.atomic("jobs"), open_connection("default", "test") as other:
        for alias in ("default", "jobs"):
            for n in range(LOOP):
                report.using(using=alias).enqueue(n)
            assert count_subtransactions(other, alias) == CALLS_WITH_SAVEPOINTS


@pytest.mark.parametrize(("late", "early"), [("default", "jobs"), ("jobs", "default")])
def test_a_late_error_rolls_back_only_its_own_database(declare, late, early):
    report = declare("tests.report", queue="reports")(lambda: None)
    for alias in (late, early):
        declare_names(alias)
        report.using(using=alias).enqueue()

    with transaction.atomic(late), transaction.atomic(early):
        for alias, calls in ((late, CALLS_WITH_SAVEPOINTS), (early, 1)):
            for _ in range(calls):
                report.using(using=alias).enqueue()
            with open_connection(alias, "test") as other, other.transaction():
                other.execute("lock pgbroker.job_tag")
                connections[alias].cursor().execute("set local lock_timeout = '1ms'")
                with pytest.raises(EnqueueConflict):
                    report.using(using=alias, tags=["a"]).enqueue()

    assert (Job.objects.using(late).count(), Job.objects.using(early).count()) == (1, 2)


def test_late_calls_are_forwarded_and_a_refused_one_affects_no_other(declare, run_until_empty):
    once = declare("tests.once", queue="reports", unique=Unique(on_conflict="raise"))(lambda n: None)
    once.using(using="jobs").enqueue(20)
    with transaction.atomic():
        handles = [once.enqueue(n) for n in range(25)]
    run_until_empty("outbox")

    assert [each.status() for each in handles] == [JobState.PENDING] * 20 + [JobState.DEAD] + [JobState.PENDING] * 4
