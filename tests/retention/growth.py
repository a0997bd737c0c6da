"""Turn one finished job into a steady history."""

from django.db import connection

from django_pgbroker.operations.queries.history_size import read_forecast

TABLES = {"archived_job": "id", "execution": "job_id", "job_tag": "job_id", "job_name": "job_id", "job_log": "job_id"}


def forecast():
    return read_forecast("default")


def repeat_history(jobs=120, hours=24):
    """Copy the rows of the newest job, spread evenly over the last ``hours``."""
    with connection.cursor() as cursor:
        cursor.execute("select max(id), pgbroker.clock() from pgbroker.archived_job")
        [(last, now)] = cursor.fetchall()
        cursor.execute("select setval(pg_get_serial_sequence('pgbroker.job', 'id'), %s)", [last + jobs])
        for table, key in TABLES.items():
            cursor.execute(
                f"""
                insert into pgbroker.{table} overriding system value
                select copy.*
                from pgbroker.{table} as original, generate_series(1, %(jobs)s) as n,
                    lateral (select %(now)s - (%(jobs)s - n + 0.5) * %(step)s * interval '1 hour' as at) as t,
                    jsonb_populate_record(original, jsonb_build_object(
                        'id', %(last)s + n + %(offset)s, 'job_id', %(last)s + n, 'created_at', at, 'finished_at', at,
                        'name', 'key' || n
                    )) as copy
                where original.{key} = %(last)s
                """,
                {"now": now, "jobs": jobs, "last": last, "step": hours / jobs, "offset": 0 if key == "id" else 10**12},
            )


def list_jobs_with_rows():
    with connection.cursor() as cursor:
        cursor.execute(" union ".join(f"select {key} from pgbroker.{table}" for table, key in TABLES.items()))
        return {job_id for (job_id,) in cursor.fetchall()}
