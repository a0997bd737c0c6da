"""Check for problems with restored databases and logical replication."""

from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.store.doctor import find_lagging_sequences, inspect_publications

_GUIDE = '"Back up, restore and replicate" in the documentation'


def check_restore(context: CheckContext) -> Finding:
    """Check that the sequences are ahead of the rows, which logical replication and partial restores don't ensure."""
    lagging = find_lagging_sequences(context.gateway)
    figures = {"lagging_sequences": lagging}
    if lagging:
        return Finding(
            Level.ALARM,
            f"New rows would get IDs that are already in use in these tables: {', '.join(lagging)}.",
            f"Stop the workers and producers, and advance the sequences with the script in {_GUIDE}.",
            figures,
        )
    return Finding(
        Level.OK,
        "Sequences are up to date. Rename the pgbroker schema before you run `pg_restore --clean`, which cannot drop "
        "partitioned tables.",
        figures=figures,
    )


def check_publications(context: CheckContext) -> Finding:
    """Check that no publication stops its subscribers at the next new partition, or blocks updates of jobs."""
    publications = inspect_publications(context.gateway)
    figures = {"publications": [each._asdict() for each in publications]}
    if tables := sorted({table for each in publications for table in each.without_replica_identity}):
        return Finding(
            Level.ALARM,
            f"Published tables have no replica identity, so updates and deletes fail: {', '.join(tables)}.",
            f"Run `ALTER TABLE pgbroker.{tables[0]} REPLICA IDENTITY DEFAULT;` and see the `indexes` check.",
            figures,
        )
    if names := [each.name for each in publications if each.publishes_partitions]:
        quoted = names[0].replace('"', '""')
        return Finding(
            Level.WARNING,
            f"The next new partition will stop the subscribers of these publications: {', '.join(names)}.",
            f'Stop the workers and run `ALTER PUBLICATION "{quoted}" SET (publish_via_partition_root = true);`. On '
            "each subscriber, run `ALTER SUBSCRIPTION name REFRESH PUBLICATION WITH (copy_data = false);`. Or leave "
            f"the pgbroker schema out of the publication. See {_GUIDE}.",
            figures,
        )
    return Finding(Level.OK, "No publication depends on the names of partitions.", figures=figures)
