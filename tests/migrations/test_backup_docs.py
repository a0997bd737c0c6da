"""The recipes in docs/run/postgresql.md work, with real dumps and a real subscriber."""

import os
import re
import shlex
import subprocess
from contextlib import ExitStack

import pytest

from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.leases import renew_leases
from django_pgbroker.store.partitions import ensure_partitions
from tests.fixtures import server
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until
from tests.migrations.conftest import ROOT, Project, fresh_database
from tests.migrations.test_history_keys import WITHOUT_IDENTITY
from tests.operations_guides.deployment import read_block
from tests.store.jobs import completed
from tests.worker.links import make_fake_context

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/run/postgresql.md").read_text()
DUMP, RESTORE = re.findall(r"^\$ (.*)", PAGE, re.MULTILINE)[:2]
MOVE_AND_RESTORE = read_block("run/postgresql", "Restore over a different schema", "console").splitlines()
WITH_PRIMARY_KEYS = "0033"

ADD_EXECUTION = """
insert into pgbroker.execution (
    job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome
)
values (1, 1, 1, 1, 1, now(), now() + %s * interval '1 day', 1, 1)
"""


def recipe(beginning):
    return re.search(rf"```sql\n({beginning}.*?)```", PAGE, re.DOTALL)[1]


@pytest.fixture(scope="module")
def binaries(pytestconfig):
    return pytestconfig.getoption("--postgres-bin") or server.embedded_binaries()


@pytest.fixture(scope="module")
def params(binaries):
    """A server that matches the programs' version and allows logical replication."""
    settings = "wal_level = logical\nwal_retrieve_retry_interval = 100ms\n"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(server, "SETTINGS", server.SETTINGS + settings)
        with server.temporary_server(binaries) as host:
            yield {"host": host, "port": server.server.PORT, "user": server.server.SUPERUSER}


class Shop(Rows):
    """A database, and PostgreSQL's programs for it."""

    def __init__(self, database, connection, binaries, folder):
        super().__init__(Gateway(connection))
        self.database, self._binaries, self._folder = database, binaries, folder

    def shell(self, line):
        program, *arguments = shlex.split(re.sub(r"\bshop\b(?!\.)", self.database.name, line))
        address = [f"--{key}={value}" for key, value in self.database.params.items()]
        command = [self._binaries / program, *address, *arguments]
        subprocess.run(command, cwd=self._folder, check=True, timeout=60)

    def claim(self):
        wanted = {"queue_id": self.queue(), "job_type_ids": [self.job_type()]}
        [claim] = claim_jobs(self.gateway, **wanted, batch=1, lease_seconds=60, worker_id=1)
        return claim

    def enqueue(self):
        self.queue(), self.job_type()
        return self.one("select pgbroker.enqueue('shop.send_receipt')")

    def run_doctor_check(self, topic):
        return CHECKS[topic](CheckContext("default", self.gateway))


@pytest.fixture
def make_shop(params, binaries, tmp_path, django_db_blocker):
    with ExitStack() as stack, django_db_blocker.unblock():

        def make_shop(*, migrate=True):
            database = stack.enter_context(fresh_database(params))
            if migrate:
                database.migrate()
            return Shop(database, stack.enter_context(database.connect()), binaries, tmp_path)

        yield make_shop


def key_of(claim):
    return make_fake_context(claim).idempotency_key


def test_a_restore_keeps_the_keys_of_stored_jobs_and_repeats_no_key_or_token(make_shop):
    shop = make_shop()
    shop.enqueue()
    shop.shell(DUMP)
    stored = shop.claim()
    shop.enqueue()
    lost = shop.claim()
    ensure_partitions(shop.gateway, "week", days_ahead=30)

    shop.shell(RESTORE)

    assert key_of(shop.claim()) == key_of(stored)
    shop.enqueue()
    new = shop.claim()
    assert new.id == lost.id
    assert key_of(new) != key_of(lost)
    assert renew_leases(shop.gateway, [lost], {lost.id}, 60).stale == {lost.id}
    assert acknowledge_jobs(shop.gateway, [completed(lost)]).stale == {lost.id}
    assert [shop.run_doctor_check(topic).level for topic in ("restore", "indexes")] == [Level.OK] * 2

    before = shop.one("select last_value from pgbroker.lease_token_seq")
    assert shop.one(recipe("SELECT setval")) > before + 1_000_000 * 2**20


def test_plain_and_parallel_restores_work_in_an_empty_and_an_existing_database(make_shop):
    shop = make_shop()
    job_id = shop.enqueue()
    shop.shell(DUMP)
    shop.shell("pg_dump --clean --if-exists --file=shop.sql shop")

    for restore in (
        "pg_restore --clean --if-exists --jobs=2 --dbname=shop shop.dump",
        "psql --quiet --set=ON_ERROR_STOP=1 --file=shop.sql shop",
    ):
        copy = make_shop(migrate=False)
        copy.shell(restore)
        copy.shell(restore)
        assert copy.database.query(WITHOUT_IDENTITY) == []
        assert copy.claim().id == job_id


@pytest.mark.oldest
def test_dbrestore_works_after_partitions_were_added_and_dropped(make_shop, binaries, tmp_path, monkeypatch):
    shop = make_shop()
    monkeypatch.setenv("PATH", str(binaries), prepend=os.pathsep)
    project = Project(tmp_path, shop.database, ["django_pgbroker", "dbbackup"])
    project.configure()
    job_id = shop.enqueue()
    partition = shop.one(ADD_EXECUTION + "returning tableoid::regclass::text", 0)
    partitions = shop.database.partitions()
    project.run("-m", "django", "dbbackup")
    acknowledge_jobs(shop.gateway, [completed(shop.claim())])
    ensure_partitions(shop.gateway, "week", days_ahead=30)
    shop.run(f"drop table {partition}")

    project.run("-m", "django", "dbrestore", "--noinput")

    assert shop.claim().id == job_id
    assert shop.one("select count(*) from pgbroker.execution") == 1
    assert shop.database.partitions() == partitions
    assert shop.database.query(WITHOUT_IDENTITY) == []


@pytest.mark.oldest
def test_a_dump_with_primary_keys_is_restored_before_and_after_the_upgrade(make_shop):
    shop = make_shop(migrate=False)
    shop.database.migrate(WITH_PRIMARY_KEYS)
    job_id = shop.enqueue()
    shop.shell(DUMP)
    with pytest.raises(subprocess.CalledProcessError):
        shop.shell(RESTORE)

    for _ in range(2):
        for line in MOVE_AND_RESTORE:
            shop.shell(line)
        shop.database.migrate()
        assert shop.claim().id == job_id
        assert shop.database.query(WITHOUT_IDENTITY) == []


def test_installations_differ_in_the_key_of_jobs_with_the_same_id_and_time(make_shop):
    keys = set()
    for shop in (make_shop(), make_shop()):
        shop.enqueue()
        shop.run("update pgbroker.job set created_at = '2100-01-01'")
        keys.add(key_of(shop.claim()))

    assert len(keys) == 2


@pytest.fixture
def subscribe(make_shop):
    subscribers = []

    def subscribe(publisher):
        subscriber = make_shop(migrate=False)
        publisher.shell("pg_dump --schema-only --no-publications --file=schema.sql shop")
        subscriber.shell("psql --quiet --file=schema.sql shop")
        # On one server, CREATE SUBSCRIPTION would wait for itself if it created the slot.
        publisher.run("select pg_create_logical_replication_slot('shop', 'pgoutput')")
        source = " ".join(f"{key}={value}" for key, value in publisher.database.params.items())
        subscriber.run(
            f"create subscription shop connection '{source} dbname={publisher.database.name}' publication shop"
            " with (create_slot = false)"
        )
        subscribers.append(subscriber)
        wait_until(
            lambda: subscriber.one("select bool_and(srsubstate = 'r') from pg_subscription_rel"),
            "the initial copy finishes",
        )
        return subscriber

    yield subscribe
    for subscriber in subscribers:
        subscriber.run("drop subscription shop")


def test_the_remedy_for_a_stopped_subscriber_survives_new_partitions(make_shop, subscribe):
    shop = make_shop()
    shop.run("create publication shop for all tables")
    subscriber = subscribe(shop)
    assert shop.run_doctor_check("publications").level is Level.WARNING

    def wait_for_jobs():
        job_id = shop.enqueue()
        wait_until(lambda: subscriber.one("select max(id) from pgbroker.job") == job_id, "the subscriber catches up")

    ensure_partitions(shop.gateway, "week", days_ahead=21)
    missing = shop.one(ADD_EXECUTION + "returning tableoid::regclass::text", 21)
    wait_until(
        lambda: subscriber.one("select apply_error_count from pg_stat_subscription_stats"),
        "the subscriber stops with an error",
    )
    shop.shell(f"pg_dump --schema-only --table={missing} --file=missing.sql shop")
    subscriber.shell("psql --quiet --file=missing.sql shop")
    wait_for_jobs()

    shop.run(recipe("ALTER PUBLICATION"))
    subscriber.run(recipe("ALTER SUBSCRIPTION"))
    assert shop.run_doctor_check("publications").level is Level.OK
    shop.run(ADD_EXECUTION, 35)  # The default partition takes this row, and it is moved.
    ensure_partitions(shop.gateway, "week", days_ahead=35)
    shop.run(ADD_EXECUTION, 35)
    acknowledge_jobs(shop.gateway, [completed(finished := shop.claim())])
    wait_for_jobs()
    assert subscriber.one("select count(*) from pgbroker.execution") == 3
    assert subscriber.one("select id from pgbroker.archived_job") == finished.id

    assert {"job", "queue"} <= set(subscriber.run_doctor_check("restore").figures["lagging_sequences"])
    subscriber.gateway.connection.execute(recipe("DO"))
    assert subscriber.run_doctor_check("restore").level is Level.OK
    assert subscriber.claim().lease_token > finished.lease_token


@pytest.mark.oldest
@pytest.mark.parametrize("schema", [[WITH_PRIMARY_KEYS], []], ids=["subscribed before the upgrade", "after it"])
@pytest.mark.parametrize("via_root", [True, False])
def test_updates_and_deletes_of_history_are_replicated(make_shop, subscribe, schema, via_root):
    shop = make_shop(migrate=False)
    shop.database.migrate(*schema)
    ensure_partitions(shop.gateway, "week", days_ahead=7)  # As that release would have.
    shop.run(
        "create publication shop for table pgbroker.archived_job, pgbroker.execution"
        f" with (publish_via_partition_root = {via_root})"
    )
    subscriber = subscribe(shop)
    shop.database.migrate()
    if via_root:
        ensure_partitions(shop.gateway, "week", days_ahead=30)
    shop.enqueue()
    acknowledge_jobs(shop.gateway, [completed(shop.claim())])
    shop.run(ADD_EXECUTION, 30)
    shop.run(ADD_EXECUTION, 300)
    reasons = "select reason from pgbroker.execution union all select reason from pgbroker.archived_job"

    for change, expected in (("update {} set reason = 'x'", [("x",)] * 4), ("delete from {}", [])):
        for table in ("pgbroker.archived_job", "pgbroker.execution"):
            shop.run(change.format(table))
        wait_until(lambda rows=expected: subscriber.database.query(reasons) == rows, "the subscriber has the change")


def test_doctor_distinguishes_safe_and_unsafe_publications(make_shop):
    shop = make_shop()
    for statement, level in [
        ("create publication shop for tables in schema pgbroker", Level.WARNING),
        ("create publication shop for table pgbroker.archived_job", Level.WARNING),
        ("create publication shop for tables in schema public", Level.OK),
        (recipe("CREATE PUBLICATION"), Level.OK),
        (recipe("CREATE PUBLICATION") + "alter table pgbroker.job replica identity nothing", Level.ALARM),
        (recipe("CREATE PUBLICATION") + "alter table pgbroker.execution_default replica identity default", Level.ALARM),
    ]:
        with shop.gateway.connection.transaction(force_rollback=True):
            shop.gateway.connection.execute(statement)
            assert shop.run_doctor_check("publications").level is level, statement

    shop.run("create publication shop for all tables")
    assert shop.run_doctor_check("publications").figures["publications"][0]["without_replica_identity"] == []
