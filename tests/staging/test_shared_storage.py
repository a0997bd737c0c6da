"""A database and its copies share ``PAYLOAD_STORAGE``, and none deletes a file that another needs."""

from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from django.db import connection

from django_pgbroker import cancel_jobs, edit_job
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.maintenance.retention import PayloadFilePruner
from django_pgbroker.management.errors import ExitCode
from django_pgbroker.models import JobPayload
from django_pgbroker.runtime import payload_files
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.testing import run_jobs
from tests.fixtures.server import embedded_binaries
from tests.maintenance.waiting import wait_until
from tests.management.commands import run
from tests.operations_guides.deployment import Server
from tests.personal_data.sample_data import erase
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.slow

LARGE = "x" * 100_000


def measure(user_id, text):
    return len(text)


@pytest.fixture
def job_type(broker_database, declare):
    return declare()(measure)


@pytest.fixture
def files(settings, tmp_path):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    settings.PGBROKER = {"PAYLOAD_STORAGE": "payloads"}
    return lambda: {int(each.name.partition("-")[0]) for each in tmp_path.rglob("*.json")}


@pytest.fixture
def make_copy(pytestconfig):
    """Return a function that copies the database, and returns a context manager to use the copy."""
    original = dict(connection.settings_dict)

    @contextmanager
    def connected_to(**changes):
        connection.close()
        connection.settings_dict.update(changes)
        try:
            yield
        finally:
            connection.close()
            connection.settings_dict.update(original)

    def run_on_server(statement):
        with psycopg.connect(**connection.get_connection_params() | {"dbname": "postgres"}, autocommit=True) as client:
            client.execute(statement)

    def make_copy(kind):
        server = Server(pytestconfig.getoption("--postgres-bin") or embedded_binaries(), cleanup)
        source, name = f"-h {original['HOST']}", f"{original['NAME']}_copy"
        if kind == "dump":
            run_on_server(f"create database {name}")
            cleanup.callback(run_on_server, f"drop database {name} with (force)")
            server.shell(f"pg_dump {source} {original['NAME']} | psql -q {source} {name}")
            return lambda: connected_to(NAME=name)
        server.prepare_empty()
        server.shell(f'pg_basebackup {source} -D "$PGDATA" -c fast --no-sync {"-R" if kind == "standby" else ""}')
        server.start()
        if kind == "standby":
            server.shell('pg_ctl promote -D "$PGDATA"')
        return lambda: connected_to(HOST=server.host)

    with ExitStack() as cleanup:
        yield make_copy


def prune():
    gateway, pruner = open_gateway("default", "test"), PayloadFilePruner()
    with gateway.connection:
        while pruner.tick(gateway, 50).has_more:
            pass


def delete_history():
    with connection.cursor() as cursor:
        cursor.execute("delete from pgbroker.archived_job")


@pytest.mark.parametrize("kind", ["snapshot", "standby", "dump"])
def test_neither_database_deletes_a_file_that_the_other_needs(job_type, files, make_copy, kind):
    finished, erased, edited, borrowed = (job_type.enqueue(user_id, LARGE) for user_id in range(4))
    on_copy = make_copy(kind)
    later = job_type.enqueue(4, LARGE)
    before = files()

    with on_copy():
        with connection.cursor() as cursor:
            cursor.execute("select txid_current() from generate_series(1, 9)")
            cursor.execute("select setval(pg_get_serial_sequence('pgbroker.job', 'id'), %s)", [later.id + 100])
        edit_job(edited.id, {"user_id": 2, "text": "short"}, actor="test")
        cancel_jobs([finished.id], actor="test")
        assert erase("--match", "user_id=1").status == ExitCode.PARTIAL
        assert erase("--match", "user_id=1").status == ExitCode.PARTIAL, "the file is still reported"
        delete_history()
        own = job_type.enqueue(5, LARGE)
        prune()
    assert files() == before | {own.id}

    run_jobs()
    assert {each.result() for each in (finished, erased, edited, borrowed, later)} == {len(LARGE)}
    assert erase("--match", "user_id=3").status == ExitCode.PARTIAL
    delete_history()
    wait_until(lambda: prune() or files() == {borrowed.id, own.id}, "only the copy's files are left")

    with on_copy():
        run_jobs()
        assert borrowed.result() == own.result() == len(LARGE)


def test_a_copy_releases_the_files_when_it_becomes_staging(job_type, files, make_copy):
    job_type.enqueue(1, LARGE)
    with make_copy("dump")():
        prune()
        assert run("pgbroker_staging", "--noinput").status == 0

    assert (erase("--match", "user_id=1").status, files()) == (0, set())


@pytest.mark.parametrize("selection", [("--match", "user_id=1"), ("--tenant", "acme")])
@pytest.mark.parametrize("writer", ["0.6.0", "another server run"])
def test_an_erasure_is_incomplete_until_the_file_is_gone(job_type, files, tmp_path, selection, writer):
    job_type.using(tenant="acme").enqueue(1, LARGE)
    job_type.using(tenant="globex").enqueue(2, LARGE)
    moved = []
    for path in sorted(tmp_path.rglob("*.json")):
        job_id, transaction, rest = path.name.split("-")
        folder, rest = (f"{path.parent.name}4000", "abc.json") if writer == "0.6.0" else (path.parent.name, f"0{rest}")
        name = f"pgbroker/{folder}/{job_id}-{transaction}-{rest}"
        (tmp_path / name).parent.mkdir(exist_ok=True)
        moved.append((int(job_id), path.rename(tmp_path / name)))
        JobPayload.objects.filter(job_id=job_id).update(arguments={FILE_KEY: name})
    own = min(moved)[1]

    for _ in range(2):
        result = erase(*selection)
        assert result.status == ExitCode.PARTIAL
        assert [tmp_path / each["object"] for each in result.json["problems"]] == [own]

    own.unlink()
    assert erase(*selection).status == ExitCode.NOTHING


def test_files_of_a_database_that_is_gone_are_deleted_after_they_expire(job_type, files, make_copy, monkeypatch):
    kept, unused = job_type.enqueue(0, LARGE), job_type.enqueue(1, LARGE)
    on_copy = make_copy("standby")
    monkeypatch.setattr(payload_files, "REPORTED_AFTER_SECONDS", 0)
    prune()
    with on_copy():
        cancel_jobs([unused.id], actor="test")
        delete_history()
        # Every file is old now, but the original's report isn't.
        with monkeypatch.context() as patch:
            patch.setattr(payload_files.PayloadFile, "written_at", property(lambda _: 0, lambda *_: None), False)
            prune()
        assert files() == {kept.id, unused.id}

        monkeypatch.setattr(payload_files, "EXPIRY_SECONDS", 0)
        prune()
        assert files() == {kept.id}
