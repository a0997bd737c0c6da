"""Metrics and exports with a real streaming standby as READ_DATABASE."""

import json

import pytest

from tests.maintenance.waiting import wait_until
from tests.metrics.scraping import Scrape
from tests.operations_guides.deployment import read_block

pytestmark = pytest.mark.slow

SETTINGS = """
DATABASES["replica"] = {{**DATABASES["default"], "HOST": {host!r}}}
PGBROKER["READ_DATABASE"] = "replica"
"""
READ = """
import pathlib
from django.core.management import call_command
from django.http import QueryDict
from django_pgbroker.metrics import combined, exporter
from django_pgbroker.operations.personal_data import export
exporter.REPLICA_WAIT_SECONDS = export.REPLICA_WAIT_SECONDS = {seconds}
pathlib.Path("metrics.txt").write_bytes(combined.respond("metrics", QueryDict()).body)
call_command("pgbroker_export", "--tenant", "default", "--output", "export.jsonl")
"""


def test_a_current_standby_is_read_and_a_paused_one_is_not(deploy):
    def enqueue_and_read(seconds):
        """Return the jobs in the metrics, the jobs in the export, and how often the standby was skipped."""
        site.db.sql("select pgbroker.enqueue('orders.email')")
        (site.folder / "read.py").write_text(READ.format(seconds=seconds))
        output = site.run("rm -f export.jsonl; python manage.py shell -c 'import read'")
        summary = json.loads((site.folder / "export.jsonl").read_text().splitlines()[-1])["summary"]
        scrape = Scrape((site.folder / "metrics.txt").read_bytes())
        return scrape("jobs"), summary["rows"]["job"], output.count("'replica'")

    site = deploy()
    standby = site.add_server()
    standby.prepare_empty()
    standby.shell(read_block("run/postgresql", "Create the standby", "console").replace("db1", site.db.host))
    site.configure(SETTINGS.format(host=standby.host))

    assert enqueue_and_read(60) == (1, 1, 0)
    scans = "select sum(idx_scan) from pg_stat_user_tables where relname = 'job'"
    wait_until(lambda: standby.one(scans) > 0, "the standby reports the reads")

    standby.sql("select pg_wal_replay_pause()")
    assert enqueue_and_read(0.1) == (2, 2, 2)

    standby.sql("select pg_promote()")
    assert enqueue_and_read(60) == (3, 3, 2)
