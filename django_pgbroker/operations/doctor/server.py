"""Check the server's configuration: settings, replication, restores, the NOTIFY queue, roles and row-level security."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.doctor.finding import SEVERITY, CheckContext, Finding, Level, graded, level_for
from django_pgbroker.operations.setup.database_roles import compare_roles
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.store.database_roles import inspect_access
from django_pgbroker.store.doctor import (
    ServerStats,
    find_lagging_sequences,
    inspect_publications,
    inspect_server,
    inspect_slots,
)

_RETAINED_WAL_WARNING = 10 * 1024**3
_RETAINED_WAL_ALARM = 100 * 1024**3

_GUIDE = '"PostgreSQL care" in the documentation'


def check_server_settings(context: CheckContext) -> Finding:
    """Check that commits are durable and autovacuum is on."""
    return evaluate_settings(inspect_server(context.gateway))


def evaluate_settings(server: ServerStats) -> Finding:
    figures = server._asdict() | {"read_at": server.read_at.isoformat()}
    if server.is_standby:
        return Finding(
            Level.ALARM,
            "The server is a read-only standby, so jobs cannot be enqueued or run.",
            "Point DATABASES at the primary server.",
            figures,
        )
    off = [
        name
        for name, value in (
            ("fsync", server.fsync),
            ("full_page_writes", server.full_page_writes),
            ("autovacuum", server.autovacuum),
            ("track_counts", server.track_counts),
        )
        if value != "on"
    ]
    if off:
        return Finding(
            Level.ALARM,
            f"PostgreSQL {server.version}: {' and '.join(off)} {'is' if len(off) == 1 else 'are'} off.",
            f"Turn on {' and '.join(off)}. Without fsync or full_page_writes, a crash can lose jobs or corrupt the "
            "database. Without autovacuum or track_counts, the job table bloats and claims slow down.",
            figures,
        )
    if server.synchronous_commit == "off":
        return Finding(
            Level.WARNING,
            f"PostgreSQL {server.version}: synchronous_commit is off.",
            "A crash can lose recently committed jobs and results. Set synchronous_commit to on for this database or "
            "role.",
            figures,
        )
    return Finding(Level.OK, f"PostgreSQL {server.version}: commits are durable, autovacuum is on.", figures=figures)


def check_notify_queue(context: CheckContext) -> Finding:
    """Check the usage of the server's notification queue. When it is full, every NOTIFY fails."""
    return evaluate_notify_queue(inspect_server(context.gateway))


def evaluate_notify_queue(server: ServerStats) -> Finding:
    usage = server.notify_queue_usage
    level = level_for(usage, 0.1, 0.5)
    return graded(
        level,
        f"{usage:.1%} of the NOTIFY queue is in use.",
        "A listening session is in a long transaction. Find it with the `old_snapshots` check and terminate it. "
        "Until then, you can set PGBROKER['LISTEN'] to False; workers still find jobs by polling.",
        {"usage": usage},
    )


def check_replication_slots(context: CheckContext) -> Finding:
    """Check for a replication slot that retains enough WAL to fill the disk."""
    slots = inspect_slots(context.gateway)
    figures = {"slots": [slot._asdict() for slot in slots]}
    if not slots:
        return Finding(Level.OK, "No replication slots.", figures=figures)
    largest = slots[0]
    broken = [slot.name for slot in slots if slot.wal_status in ("unreserved", "lost")]
    level = max(
        level_for(largest.kept_bytes, _RETAINED_WAL_WARNING, _RETAINED_WAL_ALARM),
        Level.WARNING if broken else Level.OK,
        key=SEVERITY.index,
    )
    use = "active" if largest.is_active else "inactive"
    return graded(
        level,
        (
            f"{counted(len(slots), 'replication slot')}. {largest.name} ({use}) retains "
            f"{describe_bytes(largest.kept_bytes)} of WAL"
        )
        + (f". Required WAL is lost or about to be lost for: {', '.join(broken)}." if broken else "."),
        "Restart the slot's consumer. If you no longer need the slot, run `SELECT "
        "pg_drop_replication_slot(name);`. Set max_slot_wal_keep_size to limit retained WAL.",
        figures,
    )


def check_privileges(context: CheckContext) -> Finding:
    """Check that this role can see enough statistics for the other checks to be complete."""
    server = inspect_server(context.gateway)
    figures = {"role": server.role, "sees_all": server.sees_all}
    if server.sees_all:
        return Finding(Level.OK, f"Role {server.role} can see all sessions.", figures=figures)
    return Finding(
        Level.INCOMPLETE,
        f"Role {server.role} cannot see the transaction start times of other roles.",
        f'Run `GRANT pg_read_all_stats TO "{server.role}";`. This grants access to statistics, not to table data.',
        figures,
    )


def check_isolation(context: CheckContext) -> Finding:
    """Check that ``TENANCY``, the policies and this login agree, and that the roles are as declared."""
    access, tenancy = inspect_access(context.gateway), get_settings().tenancy
    figures = {"tenancy": tenancy, **access._asdict()}
    if problem := access.explain_hidden_rows(tenancy=tenancy):
        return Finding(Level.WARNING if tenancy else Level.ALARM, *problem, figures)
    if tenancy and not access.has_rls:
        summary = "TENANCY is on, but row-level security is not enabled, so tenants are not isolated."
        return Finding(Level.ALARM, summary, "Run `manage.py pgbroker_dbroles apply`.", figures)
    if tenancy and not access.obeys_rls:
        return Finding(
            Level.ALARM,
            f"TENANCY is on, but the role {access.user} bypasses row-level security.",
            "Use a login without SUPERUSER and BYPASSRLS, and run `manage.py pgbroker_dbroles check`.",
            figures,
        )
    if access.prefix is None:
        return Finding(Level.OK, "Tenant isolation and database roles are not in use.", figures=figures)
    if found := compare_roles(context.database).list_differences():
        summary = f"The database roles have {counted(len(found), 'problem')}. {found[0].message}"
        return Finding(Level.WARNING, summary, "Run `manage.py pgbroker_dbroles check`.", figures)
    summary = f"The database roles are correct, and row-level security is {'on' if access.has_rls else 'off'}."
    return Finding(Level.OK, summary, figures=figures)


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
    return Finding(Level.OK, "Sequences are up to date.", figures=figures)


def check_publications(context: CheckContext) -> Finding:
    """Check that no publication stops its subscribers at the next new partition, or blocks updates of jobs."""
    publications = inspect_publications(context.gateway)
    figures = {"publications": [each._asdict() for each in publications]}
    if tables := sorted({table for each in publications for table in each.without_replica_identity}):
        return Finding(
            Level.ALARM,
            f"Published tables have no replica identity, so updates and deletes fail: {', '.join(tables)}.",
            f"Run `ALTER TABLE pgbroker.{tables[0]} REPLICA IDENTITY USING INDEX name;` with the name of its primary "
            "key or unique index, and see the `indexes` check.",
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
