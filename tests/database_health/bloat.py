"""Fill, bloat and check the live tables."""

from contextlib import closing, contextmanager

from django_pgbroker.operations.doctor.finding import CheckContext
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.runtime.db.connections import open_gateway
from tests.row_level_security.roles import run_sql


def fill(count=10_000, arguments="'{}'"):
    """Replace the live jobs, without analyzing the tables."""
    run_sql("truncate pgbroker.job, pgbroker.job_payload")
    run_sql(
        "insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state) "
        f"select 1, 1, 1, now(), now(), now(), 0 from generate_series(1, {count});"
        f"insert into pgbroker.job_payload (job_id, arguments) select id, {arguments} from pgbroker.job;"
        "select pg_stat_force_next_flush()"
    )


def bloat():
    """Fill the tables, delete 99% of the jobs and vacuum."""
    fill()
    run_sql(
        "delete from pgbroker.job where mod(id, 100) > 0; delete from pgbroker.job_payload where mod(job_id, 100) > 0;"
        "select pg_stat_force_next_flush()"
    )
    run_sql("vacuum analyze pgbroker.job, pgbroker.job_payload")


@contextmanager
def connected():
    gateway = open_gateway("default", "test")
    with closing(gateway.connection):
        yield gateway


def check(topic):
    with connected() as gateway:
        return CHECKS[topic](CheckContext("default", gateway))
