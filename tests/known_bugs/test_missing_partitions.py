"""Jobs still finish if no partitions were created for over a year, and maintenance moves their rows later."""

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.tables import Partitioner
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.store.partitions import list_partitions

IN_DEFAULT = (
    "select (select count(*) from pgbroker.archived_job_finished_default)"
    " + (select count(*) from pgbroker.execution_default)"
)


def test_jobs_finish_without_a_partition_and_are_moved_once_it_exists(
    declare, run_until_empty, rows, gateway, move_clock
):
    noop = declare("tests.noop")(lambda: 1)
    move_clock("13 months")
    handles = [noop.enqueue() for _ in range(10)]
    assert run_until_empty() == 0
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert rows.one(IN_DEFAULT) == 20
    before = {each.name for each in list_partitions(gateway)}

    Partitioner().tick(gateway, 100)
    after = {each.name for each in list_partitions(gateway)}
    try:
        assert after > before
        assert rows.one(IN_DEFAULT) == 0
        assert (ArchivedJob.objects.count(), Execution.objects.count()) == (10, 10)
        assert [handle.result() for handle in handles] == [1] * 10
        more = noop.enqueue()
        assert run_until_empty() == 0
        assert more.status() is JobState.COMPLETED
        assert rows.one(IN_DEFAULT) == 0
    finally:
        for name in sorted(after - before):
            rows.run(f"drop table pgbroker.{name}")
