"""Compare the rows of all tables before and after a migration."""

TABLES = """
select array_agg(oid::regclass::text) from pg_class
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition
"""


def read_tables(harness):
    query = "select jsonb_agg(to_jsonb(each) - 'declared_at') from {} as each"  # every migrate updates declared_at
    return {table: harness.one(query.format(table)) or [] for table in harness.one(TABLES)}


def assert_rows_kept(before, after):
    """New tables, rows and columns are allowed."""
    for table, rows in before.items():
        for row in rows:
            assert any(row.items() <= other.items() for other in after[table]), f"{table} lost or changed {row}"
