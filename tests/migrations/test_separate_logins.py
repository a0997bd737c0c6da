"""One login runs the migrations, and another runs the workers, without ``pgbroker_dbroles``."""

import re
from contextlib import ExitStack
from secrets import token_hex

import psycopg
import pytest
from django.core.management import CommandError

from django_pgbroker.maintenance.tables import Partitioner
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.partitions import check_partitions
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import ensure_partitions
from tests.migrations.test_history_keys import BEFORE, WITHOUT_IDENTITY
from tests.operations_guides.deployment import read_block

pytestmark = [pytest.mark.slow, pytest.mark.oldest]

OWNERS = "select distinct tableowner::text from pg_tables where schemaname = 'pgbroker'"


@pytest.fixture
def logins(database):
    """Connections of a superuser, the owner and a worker."""
    owner, worker = (f"{kind}_{token_hex(4)}" for kind in ("owner", "worker"))
    with database.connect() as admin:
        admin.execute(f"create role {owner} login; create role {worker} login")
        admin.execute(f"grant create on schema public to {owner}; grant create on database {database.name} to {owner}")
        with ExitStack() as stack:
            yield admin, *(stack.enter_context(database.connect(user=name)) for name in (owner, worker))
        admin.execute(f"drop owned by {owner}, {worker} cascade; drop role {owner}, {worker}")


def examine(connection):
    return check_partitions(CheckContext("default", Gateway(connection)))


def test_grant_all_is_reported_on_the_first_day_with_a_remedy_that_works(database, logins, caplog):
    _, owner, worker = logins
    database.migrate(USER=owner.info.user)
    for objects in ("", "all functions in", "all sequences in"):
        owner.execute(f"grant all on {objects} schema pgbroker to {worker.info.user}")
    assert examine(worker).level is Level.OK, "a login that can't run jobs needs no partitions"
    owner.execute(f"grant all on all tables in schema pgbroker to {worker.info.user}")
    assert [examine(each).level for each in (owner, worker)] == [Level.OK, Level.WARNING]

    worker.execute("set application_name = 'pgbroker maintenance'")
    Partitioner().tick(Gateway(worker), 1)
    fix = re.search("`(.*?)`", examine(owner).remedy)[1]
    assert fix in caplog.text
    assert fix.split() == read_block("run/postgresql", "Run workers with another login", "sql").split()
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        ensure_partitions(Gateway(worker), "week", days_ahead=14)

    owner.execute("set application_name = 'pgbroker maintenance reaper'")
    assert examine(worker).level is Level.OK, "the owner runs maintenance"
    owner.execute("reset application_name")

    owner.execute(fix)
    assert examine(worker).level is Level.OK
    assert ensure_partitions(Gateway(worker), "week", days_ahead=14)
    old = "pgbroker.create_partition('execution', 'execution_1', now() - interval '99 d', now() - interval '98 d')"
    worker.execute(f"select pgbroker.drop_partition({old})")
    assert database.query(OWNERS) == [(owner.info.user,)]


def test_partitions_that_a_member_of_the_owner_creates_belong_to_the_owner(database, logins):
    admin, owner, worker = logins
    admin.execute(f"grant {owner.info.user} to {worker.info.user}")
    database.migrate(BEFORE, USER=owner.info.user)
    assert ensure_partitions(Gateway(worker), "week", days_ahead=14)

    with pytest.raises(CommandError) as raised:
        database.migrate(USER=owner.info.user)
    worker.execute(str(raised.value).partition("\n")[2])
    database.migrate(USER=owner.info.user)

    assert ensure_partitions(Gateway(worker), "week", days_ahead=21)
    assert examine(worker).level is Level.OK
    assert database.query(OWNERS) == [(owner.info.user,)]
    assert database.query(WITHOUT_IDENTITY) == []
