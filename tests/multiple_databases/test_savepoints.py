"""Each database's transaction has its own savepoints."""

from django.db import transaction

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
