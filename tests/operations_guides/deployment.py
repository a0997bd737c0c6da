"""A new Django project with its own PostgreSQL servers, workers and producers, for following the guides."""

import json
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

import psycopg

from example_project.embedded import server, users
from example_project.embedded.directory import ServerDirectory, make_private_folder
from tests.compatibility.release import ROOT, Process
from tests.fixtures.worker_logs import starts_worker, watch
from tests.maintenance.waiting import wait_until

SETTINGS = """
import os
INSTALLED_APPS += ["admin_extra_buttons", "django_pgbroker", "orders"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "HOST": os.environ["PGHOST"]}}
STATIC_ROOT = BASE_DIR / "static"
PGBROKER = {"LEASE_SECONDS": 15, "HEARTBEAT_SECONDS": 2}
if os.environ["IS_WORKING_TREE"] == "True":
    PGBROKER["REINDEX_HOUR"] = None
"""


def read_block(page, heading, language):
    """Return the first code block in this language after a heading."""
    _, section = (ROOT / f"docs/{page}.md").read_text().split(f"# {heading}\n")
    block = re.search(rf"```{language}\n(.*?)```", section, re.DOTALL)[1]
    return "\n".join(re.findall(r"^\$ (.*)", block, re.MULTILINE)) if language == "console" else block


class Server:
    """A server with default durability and autovacuum, reachable only through its socket directory."""

    def __init__(self, binaries, cleanup):
        self.binaries = binaries
        self.place = ServerDirectory(Path(tempfile.mkdtemp(prefix="pgbroker-guide-")))
        self.host = str(self.place.sockets)
        self.place.home.chmod(0o755)
        cleanup.callback(users.remove, self.place)
        users.hold(self.place)
        users.keep(self.place)

    def start(self):
        server.start(self.place, self.binaries)
        return self

    def prepare_empty(self):
        for folder in (self.place.data, self.place.sockets):
            make_private_folder(folder)
        server.write_configuration(self.place)

    def shell(self, script):
        """Run commands as the server's operating system user."""
        variables = [f"PATH={self.binaries}:{os.defpath}", f"PGDATA={self.place.data}", f"PGUSER={server.SUPERUSER}"]
        server.run(["env", *variables, "sh", "-ec", script])

    def connect(self):
        return psycopg.connect(host=self.host, port=server.PORT, user=server.SUPERUSER, dbname="shop", autocommit=True)

    def sql(self, script):
        """Run statements one by one, as psql does, and return the first column of the last."""
        with self.connect() as connection:
            for statement in script.strip().split(";\n"):
                cursor = connection.execute(statement)
            return [row[0] for row in cursor] if cursor.description else None

    def one(self, query):
        (value,) = self.sql(query)
        return value


class Deployment:
    """New processes use the server ``db`` and import django_pgbroker from the folder ``package``."""

    def __init__(self, binaries, folder, cleanup, package=ROOT):
        self.binaries, self.folder, self.cleanup, self.package = binaries, folder, cleanup, package
        self.workers, self.producers = [], []
        self.db = self.add_server().start()
        self.run("python -m django startproject shop .")
        shutil.copytree(Path(__file__).parent / "orders", folder / "orders")
        self.configure(SETTINGS)
        self.run("createdb shop; python manage.py migrate")
        for table in ("orders", "emails", "charges"):
            self.db.sql(f"create table {table} (id text)")

    def add_server(self):
        return Server(self.binaries, self.cleanup)

    def configure(self, code):
        with (self.folder / "shop/settings.py").open("a") as settings:
            settings.write(f"{code}\n")

    def start(self, script):
        environment = {
            **{key: value for key, value in os.environ.items() if not key.startswith(("PG", "DJANGO"))},
            "PATH": f"{self.binaries}:{Path(sys.executable).parent}:{os.defpath}",
            "PYTHONPATH": str(self.package),
            "IS_WORKING_TREE": str(self.package == ROOT),
            "PYTHONUNBUFFERED": "1",
            "PGHOST": self.db.host,
            "PGUSER": server.SUPERUSER,
        }
        process = Process(["sh", "-ec", script], self.folder, environment)
        self.cleanup.callback(process.close)
        if self.package == ROOT and starts_worker(script):
            watch(lambda: process.output)
        return process

    def run(self, script):
        process = self.start(script)
        assert process.wait(600) == 0, process.output[-3000:]
        return process.output

    def follow(self, page, heading):
        return self.run(read_block(page, heading, "console"))

    def doctor(self, variables=""):
        output = self.run(f"{variables} python manage.py pgbroker_doctor --json || test $? -lt 3")
        return {finding["topic"]: finding for finding in json.loads(output)["findings"]}

    def produce(self, call):
        return self.start(f"exec python manage.py shell -c 'from orders import producer; producer.{call}'")

    def start_worker(self):
        worker = self.start("exec python manage.py pgbroker_worker --concurrency 4")
        self.workers.append(worker)
        wait_until(lambda: self.db.sql(f"select 1 from pgbroker.worker where process_id = {worker.pid}"), "it starts")
        return worker

    def start_load(self):
        """Start a worker and a producer, and return both once they are busy."""
        worker, producer = self.start_worker(), self.produce("place_orders()")
        self.producers.append(producer)
        wait_until(lambda: "committed" in producer.output, "the producer starts")
        self.wait_for_progress()
        return worker, producer

    def wait_for_progress(self):
        goal = self.db.one("select count(*) from orders") + 30
        wait_until(lambda: self.db.one("select count(*) from charges") > goal, "new orders are charged")

    def add_backlog(self, count):
        """Insert pending jobs into a queue without workers."""
        self.db.sql(f"""
            insert into pgbroker.queue (name, ageing_seconds) values ('backlog', 60) on conflict do nothing;
            with added as (
                insert into pgbroker.job
                    (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state)
                select 1, queue.id, job_type.id, now(), now(), now(), 0
                from pgbroker.queue, pgbroker.job_type, generate_series(1, {count})
                where queue.name = 'backlog' and job_type.name = 'orders.noop'
                returning id
            )
            insert into pgbroker.job_payload (job_id, arguments) select id, '{{}}' from added
        """)

    def add_history(self, count):
        """Insert completed jobs with one execution each."""
        self.db.sql(f"""
            with archived as (
                insert into pgbroker.archived_job (
                    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority,
                    attempt, max_attempts, deaths, interruptions, version, arguments
                )
                select nextval('pgbroker.job_id_seq'), 1, 1, 1, now(), now(), now(), 10, 0, 1, 3, 0, 0, 1, to_jsonb(n)
                from generate_series(1, {count}) as n
                returning id
            )
            insert into pgbroker.execution
                (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome)
            select id, nextval('pgbroker.lease_token_seq'), 1, 1, 1, now(), now(), 1, 1 from archived
        """)

    def list_committed(self):
        return {order for each in self.producers for order in re.findall(r"committed (\w{32})", each.output)}

    def finish(self):
        """Check that every stored order was emailed, and charged once. Return the committed orders that are lost."""
        stop(*self.producers)
        waiting = "select 1 from pgbroker.job where queue_id = (select id from pgbroker.queue where name = 'default')"
        wait_until(lambda: not self.db.sql(waiting), "the queue drains", 120)
        stop(*self.workers)
        orders = self.db.sql("select id from orders order by id")
        assert self.db.sql("select id from charges order by id") == orders
        assert set(self.db.sql("select id from emails")) >= set(orders)
        return self.list_committed() - set(orders)

    def assert_undisturbed(self):
        assert self.finish() == set()
        assert self.db.one("select max(attempt) from pgbroker.archived_job") == 1
        assert self.db.one("select count(*) - count(distinct id) from emails") == 0
        for process in self.producers + self.workers:
            assert not re.findall(r".*(?:ERROR|Traceback|deadlock).*", process.output)


def stop(*processes):
    for process in processes:
        process.terminate()
        assert process.wait(60) == 0, process.output[-3000:]
