"""Index the partitions of a table one by one, because ``CREATE INDEX CONCURRENTLY`` refuses a partitioned table."""

import time
from contextlib import closing

from django.db.backends.base.base import BaseDatabaseWrapper

from django_pgbroker.domain.schema_locks import INDEX_BUILD_LOCK
from django_pgbroker.store.gateway import CallerGateway

#: A smaller partition is indexed in milliseconds under a lock, which is better than waiting for open transactions.
SMALL_BYTES = 1_000_000

#: Finds nothing once another migration has finished the parent's index, which may have renamed those of the partitions.
_NEXT_PARTITION = """
with indexes as (
    select * from pg_index join pg_class on oid = indexrelid where relnamespace = 'pgbroker'::regnamespace
)
select relid::regclass::text, quote_ident(name), indexrelid is not null
from pg_partition_tree('{table}'::regclass)
cross join lateral (select '{index}_' || relid::oid as name) as named
left join indexes on relname = name
where isleaf and indisvalid is not true and (pg_relation_size(relid) > {small} or indexrelid is not null)
    and not exists (select from indexes where relname = '{index}' and not indisprimary)
limit 1
"""

_OWNERSHIP_FIXES = """
select 'ALTER TABLE ' || child.oid::regclass || ' OWNER TO ' || parent.relowner::regrole || ';'
from pg_inherits
join pg_class as child on child.oid = inhrelid
join pg_class as parent on parent.oid = inhparent
where parent.relnamespace = 'pgbroker'::regnamespace and child.relkind = 'r'
    and pg_has_role(parent.relowner, 'usage') and not pg_has_role(child.relowner, 'usage')
order by child.relname
"""


def list_ownership_fixes(connection: BaseDatabaseWrapper) -> list[str]:
    """Return a statement for each partition that this login can't alter, although it can alter the parent."""
    return [fix for (fix,) in CallerGateway(connection.alias, connection).run_sql(_OWNERSHIP_FIXES)]


def index_partitions(
    connection: BaseDatabaseWrapper, index: str, table: str, definition: str, *, is_unique: bool = False
) -> None:
    """Build the index on each large partition that lacks it, and replace what an interrupted build left behind."""
    gateway = CallerGateway(connection.alias, connection)
    kind = "unique index" if is_unique else "index"
    find_next = _NEXT_PARTITION.format(index=index, table=table, small=SMALL_BYTES)
    if not gateway.run_sql(find_next):
        return
    with closing(connection.copy()) as other:
        _wait_for_other_builds(guard := CallerGateway(other.alias, other))
        while found := gateway.run_sql(find_next):
            [(partition, name, is_invalid)] = found
            if is_invalid:
                gateway.run_sql(f"drop index concurrently pgbroker.{name}")
            gateway.run_sql(f"create {kind} concurrently {name} on {partition} {definition}")
        guard.run_sql("rollback")  # Django's pool warns about a connection that returns in a transaction.


def _wait_for_other_builds(guard: CallerGateway) -> None:
    """Take a lock until the transaction ends, because two builds on one partition would deadlock.

    The lock belongs to a transaction, which also works behind a pooler. Builds wait for older snapshots, so this
    connection must not keep one: it polls, and its last statement is not a query.
    """
    while True:
        guard.run_sql("begin isolation level read committed")
        if guard.run_sql(f"select pg_try_advisory_xact_lock({INDEX_BUILD_LOCK})")[0][0]:
            break
        guard.run_sql("rollback")
        time.sleep(0.2)
    guard.run_sql("set local idle_in_transaction_session_timeout = 0")
