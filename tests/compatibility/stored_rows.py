"""Compare the rows of all tables before and after a migration."""

TABLES = """
select array_agg(oid::regclass::text) from pg_class
where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition
"""


def read_tables(harness):
    query = "select jsonb_agg(to_jsonb(each) - 'declared_at') from {} as each"  # every migrate updates declared_at
    return {table: harness.one(query.format(table)) or [] for table in harness.one(TABLES)}


def assert_rows_kept(before, after):
    """New tables, rows and columns are allowed. A task with the old header gets a new one, and a strict priority."""
    payloads = [*before["pgbroker.job_payload"], *before["pgbroker.archived_job"]]
    old_tasks = [row for row in payloads if (row["headers"] or {}).get("pgbroker.celery") == 1]
    old_ids = {row.get("job_id") for row in old_tasks}
    for table, rows in before.items():
        for row in rows:
            forms = [row]
            if row in old_tasks:
                forms.append(row | {"headers": row["headers"] | {"pgbroker.celery": 2}})
            elif table == "pgbroker.job" and row["id"] in old_ids and row["priority"]:
                forms = [{name: value for name, value in row.items() if name != "claim_order"}]
            is_kept = any(form.items() <= other.items() for form in forms for other in after[table])
            assert is_kept, f"{table} lost or changed {row}"
